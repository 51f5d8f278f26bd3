"""Converts a service's `volumes` from `[source:]target[:option,option]` to long syntax.

A source that begins with `.`, `/`, `~` or a drive letter is a path, and makes a bind mount.  Any
other source is the name of a volume.  `resolved` makes the paths absolute.  As in Docker, a
relative path starts at the first file's folder on the machine that deploys the stack.
"""

import posixpath
from collections.abc import Mapping

from swarmd.compose.format import shapes
from swarmd.compose.format.json_schema import (
    STRING,
    accepts,
    describe,
    either,
    list_of,
)
from swarmd.compose.format.shapes import fields, text, without_effect
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.compose.reading.paths import absolute
from swarmd.model.containers.task_api import socket_warning

_PROPAGATIONS = ("rprivate", "private", "rshared", "shared", "rslave", "slave")
_IGNORED = Severity.IGNORED
_NO_RELABELLING = (
    "it is mounted without z or Z, because services of a swarm cannot relabel mounts for SELinux: "
    "where that is enforced, use chcon"
)


@accepts(lambda: list_of(either(STRING, describe(_FIELDS))))
def volumes(value: Json, at: Place) -> list[Json]:
    """Return all mounts in long syntax."""
    mounts: list[Json] = []
    for index, item in enumerate(shapes.listed(value, at)):
        place = at / index
        if isinstance(item, str):
            mounts.append(_expand_short_syntax(str(item), place))
        elif isinstance(item, dict):
            if "type" not in item:
                raise place.mismatch("type is required")
            mounts.append(_FIELDS(item, place))
        else:
            raise place.mismatch("must be a string or mapping")
    return mounts


def resolved(
    mount: Mapping[str, Json], at: Place, *, folder: str, environment: Mapping[str, str]
) -> Mapping[str, Json]:
    """Return the mount, with a bind's source made absolute; relative paths start at `folder`."""
    if mount.get("type") != "bind":
        return mount
    source = str(mount.get("source", ""))
    if not source:
        raise at.refusal('invalid mount config for type "bind": field Source must not be empty')
    if _is_windows_path(source):
        return mount
    if at.is_compose and not posixpath.isabs(source):
        mount = {**mount, "is_relative": True}
        if source.startswith("~/"):
            mount["from_home"] = f"~/{posixpath.normpath(source[2:])}"
    try:
        source = absolute(source, folder=folder, environment=environment)
    except ValueError as error:
        at.note(_IGNORED, str(error))
        return mount
    if not posixpath.isabs(source):
        raise at.refusal(f"the base directory of the relative path {source} is unknown")
    if warning := socket_warning(source):
        at.note(Severity.DOUBTFUL, warning)
    return {**mount, "source": source}


def _expand_short_syntax(spec: str, at: Place) -> dict[str, Json]:
    if not spec:
        raise at.refusal("invalid empty volume spec")
    parts = _split_at_colons(spec)
    if len(spec) > 2 and not all(parts):
        raise at.refusal(f"invalid spec: {spec}: empty section between colons")
    if len(parts) > 3:
        raise at.refusal(f"invalid spec: {spec}: too many colons")
    if len(parts) == 1 or len(spec) <= 2:
        return {"type": "volume", "target": spec}
    source, target, *rest = parts
    mount: dict[str, Json] = {
        "type": "bind" if _is_path(source) else "volume",
        "source": source,
        "target": target,
    }
    if rest:
        for option in rest[0].split(","):
            _set_option(mount, option, at)
    return mount


def _set_option(mount: dict[str, Json], option: str, at: Place) -> None:
    if option == "ro":
        mount["read_only"] = True
    elif option == "rw" and at.is_compose and mount["type"] == "bind":
        mount["read_only"] = False  # `up` treats an explicit `rw` differently from no option
    elif option == "rw":
        mount.pop("read_only", None)
    elif option == "nocopy":
        mount["volume"] = {"nocopy": True}
    elif option in _PROPAGATIONS:
        mount["bind"] = {"propagation": option}
    elif option in ("z", "Z"):
        # In a project, a source that is not an absolute path does not end up as a bind mount.
        if not at.is_compose or str(mount["source"]).startswith("/"):
            at.note(_IGNORED, _NO_RELABELLING)
    elif option not in ("cached", "delegated", "consistent"):  # Linux knows no difference
        at.note(_IGNORED, f"unknown volume option {option}")


def _split_at_colons(spec: str) -> list[str]:
    """Split a mount at its colons, except for one that follows a drive letter."""
    parts: list[str] = []
    for part in spec.split(":"):
        follows_drive_letter = parts and len(parts[-1]) == 1 and parts[-1].isalpha()
        if follows_drive_letter:
            parts[-1] += f":{part}"
        else:
            parts.append(part)
    return parts


def _is_path(source: str) -> bool:
    return source[0] in "./~" or _is_windows_path(source)


def _is_windows_path(source: str) -> bool:
    has_drive = len(source) > 1 and source[0].isalpha() and source[1] == ":"
    return has_drive or source.startswith("\\\\")


_BIND = fields(
    {
        "propagation": text,
        "create_host_path": shapes.boolean,
        "selinux": without_effect(_IGNORED, _NO_RELABELLING),
        "recursive": without_effect(_IGNORED, "the engine's default is used"),
    }
)
_VOLUME = fields(
    {
        "nocopy": shapes.boolean,
        "subpath": text,
        "labels": without_effect(_IGNORED, "labels belong to the top-level volume"),
    }
)
_FIELDS: shapes.Shape = fields(
    {
        "type": text,
        "source": text,
        "target": text,
        "read_only": shapes.boolean,
        "consistency": text,
        "per": shapes.one_of("slot"),
        "bind": _BIND,
        "volume": _VOLUME,
        "tmpfs": fields({"size": shapes.bytes_count, "mode": shapes.permissions}),
        "cluster": fields({}),
        "image": fields({"subpath": text}),
    },
    # An empty group of options is still an option of the wrong type.
    keeps=("bind", "volume", "tmpfs", "cluster", "image"),
)
