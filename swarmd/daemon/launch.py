"""Prepares the process, and only then imports and runs the daemon."""

from swarmd.config import DaemonConfig
from swarmd.daemon import footprint
from swarmd.daemon.import_guard import guard_imports


def launch(config: DaemonConfig) -> int:
    """Run the daemon, and return its exit status."""
    footprint.tune_allocator()
    with guard_imports() as guard:
        footprint.import_lean_aiohttp()
        from swarmd.daemon.main import main  # noqa: PLC0415 - after the preparations

        footprint.compact_loaded_code()
        return main(config, guard)
