"""Runs as `sitecustomize`, and takes away what only Linux has: names, modules and folders."""

import errno
import importlib
import json
import os
import sys
from pathlib import Path

_FOLDERS = ("/proc/", "/sys/", "/dev/shm/")
_FILE_EVENTS = ("open", "os.listdir", "os.scandir", "os.mkdir")


def _remove_names() -> None:
    missing = json.loads(Path(__file__).with_name("missing.json").read_text())
    for name, members in missing["names"].items():
        module = importlib.import_module(name)
        for member in members:
            vars(module).pop(member, None)
        if hasattr(module, "__all__"):
            module.__all__ = [member for member in module.__all__ if member not in members]
    sys.modules.update(dict.fromkeys(missing["modules"]))
    if hasattr(os, "process_cpu_count"):  # as `os` defines it where `sched_getaffinity` is missing
        os.process_cpu_count = os.cpu_count


def _change_platform() -> None:
    # These would look for parts of Python that are built only on a Mac.
    importlib.import_module("urllib.request")
    importlib.import_module("ctypes.util")
    importlib.import_module("sysconfig").get_config_vars()
    sys.platform = "darwin"


def _hide_folders(event: str, arguments: tuple) -> None:
    if event in _FILE_EVENTS and f"{arguments[0]}/".startswith(_FOLDERS):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


if __name__ == "sitecustomize":
    _remove_names()
    _change_platform()
    sys.addaudithook(_hide_folders)
