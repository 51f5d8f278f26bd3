"""Turns `--publish` and `--volume` of `swarmd run` into Compose override files, held in memory."""

import json
import os
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from swarmd.deploy.project import Project
from swarmd.errors import InvalidArgumentError


def add_overrides(
    project: Project, service: str, flags: Mapping[str, Any], declared_volumes: Collection[str]
) -> Project:
    """Return the project with the flags' ports and mounts.  Raises InvalidArgumentError."""
    texts = {}
    if ports := flags["publish"]:
        texts["--publish"] = (
            f"services:\n  {json.dumps(service)}:\n    ports: !override {json.dumps(ports)}"
        )
    if mounts := [_resolve_mount(project, mount) for mount in flags["volume"]]:
        volume_names = (
            mount.partition(":")[0] for mount in mounts if ":" in mount and mount[0].isalnum()
        )
        volumes = {
            name: {"external": True} for name in volume_names if name not in declared_volumes
        }
        file = {"services": {service: {"volumes": mounts}}, "volumes": volumes}
        texts["--volume"] = json.dumps(file, ensure_ascii=False).replace("$", "$$")
    return replace(project, texts={**project.texts, **texts})


def is_local_mount(project: Project, mount: str) -> bool:
    """Whether a `--volume` names files of this machine."""
    source, _, rest = mount.partition(":")
    is_local = source.startswith((".", "~")) or Path(source).is_relative_to(project.folder)
    return bool(rest) and is_local


def _resolve_mount(project: Project, mount: str) -> str:
    """Make the local source of a `--volume` relative to the project's folder.

    A path in a flag is relative to the current directory, but a path in a Compose file is not.
    """
    source, _, rest = mount.partition(":")
    if not is_local_mount(project, mount):
        return mount
    _target, _, options = rest.partition(":")
    if "ro" not in options.split(","):
        raise InvalidArgumentError(
            f"--volume {mount}: the command runs on a node, so what it writes would not reach "
            f"{source}. Add :ro to send the files there, and get results through standard output"
        )
    if source.startswith("~"):
        return mount
    if not Path(source).exists():
        raise InvalidArgumentError(f"--volume {mount}: {source} does not exist. Correct the path")
    return f"./{os.path.relpath(source, project.folder)}:{rest}"
