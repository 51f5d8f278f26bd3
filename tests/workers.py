"""Fits pytest-xdist to tests with engines: each worker has its own lab, and time to remove it."""

import os
from string import ascii_lowercase

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadScopeScheduling
from xdist.workermanage import NodeManager

from tests.tiers import FOLDER_TIERS, INSTALL_FOLDER, get_folder, get_unit

#: After an interruption, a worker is killed if it has not ended within this time.
_CLEANUP_S = 180


class _Scheduling(LoadScopeScheduling):
    def _split_scope(self, nodeid: str) -> str:
        return INSTALL_FOLDER if nodeid.startswith(INSTALL_FOLDER) else get_unit(nodeid)


def pytest_configure(config: pytest.Config) -> None:
    NodeManager.EXIT_TIMEOUT = _CLEANUP_S
    config.option.loadscopereorder = False
    if hasattr(config, "workerinput"):
        letter = ascii_lowercase[int(config.workerinput["workerid"].removeprefix("gw"))]
        os.environ["SWARMD_TEST_LAB"] = letter + os.environ.get("SWARMD_TEST_LAB", "test")[:6]


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> LoadScopeScheduling:
    return _Scheduling(config, log)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Put the modules that share a swarm together: any other module in between ends the swarm."""
    places = {folder: place for place, folder in enumerate(FOLDER_TIERS)}

    def rank(item: pytest.Item) -> tuple[int, int]:
        if item.nodeid.startswith(INSTALL_FOLDER):
            return 0, 0
        if mark := item.getparent(pytest.Module).get_closest_marker("shares_swarm"):
            return 1, mark.kwargs.get("managers", 2)
        return 2, places.get(get_folder(item.nodeid), 0)

    items.sort(key=rank)
