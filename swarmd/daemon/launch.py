"""Prepares the process, and only then imports and runs the daemon."""

import importlib

from swarmd.config import DaemonConfig
from swarmd.daemon import footprint
from swarmd.daemon.import_guard import guard_imports

#: Python keeps the memory that compacting frees, so the code is loaded in stages that reuse it.
_STAGES = ("aiohttp.web", "swarmd.agent.loop", "swarmd.node.node", "swarmd.daemon.main")


def launch(config: DaemonConfig) -> int:
    """Run the daemon, and return its exit status."""
    footprint.tune_allocator()
    with guard_imports() as guard:
        footprint.import_lean_aiohttp()
        for name in _STAGES:
            importlib.import_module(name)
            footprint.compact_loaded_code()
        from swarmd.daemon.main import main  # noqa: PLC0415 - after the preparations

        return main(config, guard)
