"""The helpers of `test_progress` that other tests use too."""

from swarmd.stacks.progress import Progress, judged
from tests.unit.dispatcher.scene import Scene


def progress(scene: Scene, name: str = "web") -> Progress:
    return judged(scene.tables, [scene.service(name)], scene.now)[0]
