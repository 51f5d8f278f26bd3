"""Which disk a node reports as its engine's."""

from types import SimpleNamespace

import pytest

from swarmd.ports import DiskSpace
from swarmd.usage.collector import measure_engine_disk


class Meters:
    async def disk(self, path):
        if path == "/hidden":
            raise FileNotFoundError(path)
        return DiskSpace(used_bytes=int(path[1:]), total_bytes=100)


@pytest.mark.parametrize(("image_dir", "used"), [("/10", 50), ("/95", 95), ("/hidden", 50)])
async def test_a_fuller_disk_of_images_counts(image_dir, used):
    info = SimpleNamespace(root_dir="/50", image_dir=image_dir)
    assert (await measure_engine_disk(Meters(), info)).used_bytes == used
