"""The helpers of `test_mirrors` that other tests use too."""

from collections.abc import Iterator

import pytest

from swarmd.model.settings import home_label
from swarmd.model.storage.mirror import Mirror
from swarmd.sim.fakes.engine_state import POOL_PATH
from swarmd.sim.world import Machine
from tests.advice import terminal
from tests.unit.volumes.scene import Scene
from tests.unit.volumes.story import Story

LABELS = {"swarmd.mirror": "10s", "swarmd.failover-max-loss": "1m"}


class MirrorStory(Story):
    """The rows are in a volume of their own, so that `DataChecks` judges the other one."""

    @property
    def mirror(self) -> Mirror:
        return self.scene.view.mirrors()[home_label("db", 1)]

    def await_copy(self, machine: Machine) -> None:
        """Until that node has all that was written so far."""
        since = self.scene.view.time

        def is_copied() -> bool:
            mirror = self.scene.view.mirrors().get(home_label("db", 1))
            copy = mirror and mirror.copy
            return bool(copy and copy.node_id == machine.node_id and copy.at > since + 10**10)

        self.user.wait_until(is_copied, 300)
        self.saved = self.scene.writes(self.await_hosts()[0])

    def write(self, row: str) -> None:
        (host,) = self.await_hosts()
        host.engine.directories[host.engine.locate("data-1")] += (row,)

    def count_starts(self) -> int:
        (host,) = self.await_hosts()
        return sum(write.startswith("start ") for write in self.scene.writes(host))

    def read_old_copies(self, machine: Machine) -> list[tuple[str, ...]]:
        names = sorted(name for name in machine.engine.volumes if "-before-" in name)
        return [self.scene.writes(machine, name) for name in names]

    @staticmethod
    def list_pool(machine: Machine, directory: str) -> set[str]:
        paths = (p for p in machine.engine.directories if p.startswith(f"{POOL_PATH}/{directory}/"))
        return {path.split("/")[4 if directory == "snapshots" else 3] for path in paths}


@pytest.fixture
def story(request: pytest.FixtureRequest) -> Iterator[MirrorStory]:
    options = getattr(request, "param", {})
    scene = Scene(options.get("managers", 1), options.get("seed", 1), options.get("spares", 0))
    for machine in scene.world.machines:
        machine.engine.has_pool = machine.name not in options.get("without_pool", ())
    try:
        with terminal(scene.swarm) as user:
            yield MirrorStory(scene, user, options.get("labels", LABELS))
    finally:
        scene.swarm.end()
    assert not scene.world.violations


def given(**options: object) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("story", [options], indirect=True, ids=["given"])
