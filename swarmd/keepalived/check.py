"""Asks the installed keepalived whether it accepts a configuration, without starting a router."""

import asyncio
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from swarmd.errors import ProgramError
from swarmd.keepalived.config import CONFIG, build_files
from swarmd.ports import Kernel
from swarmd.ports.vrrp import VrrpConfig


def find_program() -> str:
    """Return the path of keepalived.  Raises ProgramError if it is not installed."""
    path = shutil.which("keepalived") or shutil.which("keepalived", path="/usr/sbin")
    if path is None:
        raise ProgramError("keepalived is not installed: install the package keepalived")
    return path


async def run_config_test(kernel: Kernel, command: Sequence[str], folder: str) -> None:
    """Raise ProgramError if keepalived refuses the files in `folder`, which `command` names."""
    argv = [*command, "--config-test"]
    try:
        await kernel.output(*argv)
    except OSError as error:
        # Remove the folder's name, which differs on each node.  Nodes with the same error then
        # have the same text, and are shown together.
        reason = str(error).removeprefix(f"{' '.join(argv)}: ").replace(f"{folder}/", "")
        raise ProgramError(
            "keepalived refuses the configuration: install version 2.2 or later, or set the "
            f"node label swarmd.proxy=no. It says: {reason}"
        ) from error


async def check_config(kernel: Kernel, config: VrrpConfig) -> None:
    """Raise ProgramError if keepalived refuses the configuration.  May also raise OSError."""
    program = find_program()
    # Only root can write there, and /run is in memory, so a full disk does not matter.
    folder = await asyncio.to_thread(tempfile.mkdtemp, prefix="swarmd-check-", dir="/run")
    try:
        for name, text in build_files(config, folder, uptime_s=0).items():
            await asyncio.to_thread(Path(folder, name).write_text, text)
        await run_config_test(kernel, [program, "--vrrp", f"--use-file={folder}/{CONFIG}"], folder)
    finally:
        await asyncio.to_thread(shutil.rmtree, folder)
