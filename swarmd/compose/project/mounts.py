"""Finds the paths of the client's machine that a project mounts, and names them and their volumes.

The *client* is the machine that runs `swarmd up`.  The nodes do not have its paths, so each path
becomes a volume or an *upload*: a read-only copy, made of one config or secret for each file.
`layout` decides which, and `carry` rewrites the project's mounts accordingly.
"""

import posixpath
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from swarmd.compose import model
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.payloads import Kind
from swarmd.compose.reading.document import Place
from swarmd.compose.reading.paths import absolute
from swarmd.lib.golang import size_text
from swarmd.model.limits import PAYLOAD_BYTES
from swarmd.model.storage import folders as folder_names
from swarmd.model.storage import volumes
from swarmd.model.storage.path_names import hash_path, make_slug, sanitize
from swarmd.model.storage.writers import is_within

#: The prefix of the volumes of data directories, after the stack's name.
DATA_DIRECTORY = folder_names.DATA_DIRECTORY
#: The prefix of the names that anonymous volumes get, after the stack's name.
UNNAMED = volumes.UNNAMED
#: The top-level key of a file that lists the paths which stay bind mounts.
BIND_KEY = "x-swarmd-bind"
_NAME_CHARS = 64
#: The remedy for a path that cannot take writes.
FOR_DATA = "If the service keeps data there, mount a named volume"
#: The end of the plan's line on an empty upload.  That line is a warning if the swarm deploys the
#: project by itself from a Git branch.
EMPTY_MOUNT = "has no files, and is mounted as an empty directory"


class LocalFile(NamedTuple):
    """A file of the client."""

    #: The path relative to the mounted one.  It is empty if the file itself is mounted.
    name: str
    data: bytes
    mode: int = 0o644
    uid: int = 0
    gid: int = 0


#: Returns the files at or below an absolute path, or None if the path does not exist.
#: Raises InvalidArgumentError, with the remedy, if they cannot be uploaded.
Look = Callable[[str], Sequence[LocalFile] | None]


class Folder(NamedTuple):
    """A mounted folder or file of the project that is a volume in the swarm."""

    #: The absolute path on the client.
    path: str
    #: The path as messages show it.
    shown: str = ""
    #: The volume's full name.
    volume: str = ""
    #: If a single file is mounted, its name in the volume's root.
    file_name: str = ""
    is_written: bool = True
    #: The relative paths that other mounts hide from all its services.
    covered: Collection[str] = ()

    def overlaps(self, inner: str) -> bool:
        """Whether `inner` is nested in this folder, and visible to a service that mounts it."""
        is_hidden = any(is_within(inner, f"{self.path}/{name}") for name in self.covered)
        return inner != self.path and is_within(inner, self.path) and not is_hidden


class Part(NamedTuple):
    """A path inside the volume of a folder around it."""

    #: The path from the volume's root.
    subpath: str
    #: Whether the client lacks it, and a service that runs earlier is to create it.
    is_generated: bool = False


@dataclass(frozen=True, slots=True)
class Carried:
    """A project whose mounts were rewritten, so that none needs the client's machine."""

    loaded: Loaded
    #: The data of each new config or secret, by its `file`.
    data: Mapping[str, bytes] = field(repr=False)
    #: The lines for the plan.
    lines: Sequence[str]
    #: The folders and files that its services mount as volumes.
    folders: Sequence[Folder] = ()
    #: By the name of such a volume, the paths in it that have mounts of their own.
    parts: Mapping[str, Sequence[Part]] = field(default_factory=dict)
    #: The new volumes whose paths would be uploads if their mounts had `:ro`.
    uploadable: Collection[str] = ()


class Use(NamedTuple):
    """One mount of a service."""

    service: model.Service
    mount: model.Mount
    at: Place
    #: The service's short name.
    name: str


def list_uses(loaded: Loaded) -> list[Use]:
    """Return all mounts of all services."""
    return [
        Use(service, mount, loaded.place("services", name, "volumes"), name)
        for name, service in loaded.model["services"].items()
        for mount in service.get("volumes", [])
    ]


def read_bound_paths(loaded: Loaded) -> list[str]:
    """Return the absolute paths that the files list in `BIND_KEY`.  Raises ComposeError."""
    paths = cast("Mapping[str, object]", loaded.model).get(BIND_KEY) or []
    if not isinstance(paths, list) or not all(path and isinstance(path, str) for path in paths):
        raise loaded.place(BIND_KEY).refusal("write a list, such as [./consume, ./export]")
    try:
        return [
            posixpath.normpath(absolute(path, folder=loaded.folder, environment=loaded.environment))
            for path in paths
        ]
    except ValueError as error:
        raise loaded.place(BIND_KEY).refusal(str(error)) from error


def check_bound_paths(loaded: Loaded) -> None:
    """Raises ComposeError for a `BIND_KEY` that would have no effect."""
    has_key = BIND_KEY in loaded.model
    for name, service in loaded.written["services"].items():
        if any(BIND_KEY in keys for keys in (service, *service.get("volumes", ()))):
            raise loaded.place("services", name).refusal(f"move {BIND_KEY} to the top of the file")
    if not has_key and any(document.values.get(BIND_KEY) for document in loaded.documents):
        raise loaded.place(BIND_KEY).refusal("it has no effect here: move it to the main file")
    sources = [posixpath.normpath(use.mount.get("source", "")) for use in list_uses(loaded)]
    for path in read_bound_paths(loaded):
        # The services of other profiles are not known here.
        if not (loaded.left_out or any(is_within(source, path) for source in sources)):
            raise loaded.place(BIND_KEY).refusal(
                f"no service mounts {show_path(loaded, path)}: write the source of a mount"
            )


def find_uses(loaded: Loaded) -> dict[str, list[Use]]:
    """Return the mounts of each path of the client's machine, except those in `BIND_KEY`."""
    bound = read_bound_paths(loaded)
    return {
        path: uses
        for path, uses in find_all_uses(loaded).items()
        if not any(is_within(path, bound_path) for bound_path in bound)
    }


def find_all_uses(loaded: Loaded) -> dict[str, list[Use]]:
    """Return the mounts of each path of the client's machine, including those in `BIND_KEY`.

    A path in the project's folder is left out once it is known to be on a node (`is_on_node`),
    unless it is written as a relative path.
    """
    paths: dict[str, list[Use]] = {}
    folder = posixpath.normpath(loaded.folder)
    for use in list_uses(loaded):
        source = posixpath.normpath(use.mount.get("source", ""))
        is_in_project = (
            folder != "/" and is_within(source, folder) and not use.mount.get("is_on_node")
        )
        if use.mount.get("type") == "bind" and (is_in_project or use.mount.get("is_relative")):
            paths.setdefault(source, []).append(use)
    return paths


def find_covered(uses: Sequence[Use]) -> frozenset[str]:
    """Return the subpaths of a folder that other mounts hide from every service that mounts it.

    For example, with `.:/app` and a volume at `/app/node_modules`, that is `node_modules`.
    """
    return find_covered_by_path({"": uses})[""]


def find_covered_by_path(paths: Mapping[str, Sequence[Use]]) -> dict[str, frozenset[str]]:
    """Return the result of `find_covered` for each path."""
    services = {use.name: use.service for uses in paths.values() for use in uses}
    # For each service and folder in its container, the relative targets of the mounts below it.
    below: dict[tuple[str, str], set[str]] = {}
    for name, service in services.items():
        for target in map(get_target, service["volumes"]):
            for outer in list_ancestors(target):
                below.setdefault((name, outer), set()).add(posixpath.relpath(target, outer))
    covered = {}
    for path, uses in paths.items():
        covered_per_use = [
            frozenset(below.get((use.name, get_target(use.mount)), ())) for use in uses
        ]
        covered[path] = frozenset.intersection(*covered_per_use)
    return covered


def get_target(mount: model.Mount) -> str:
    """Return a mount's normalized path in the container."""
    return posixpath.normpath(mount.get("target", ""))


def list_ancestors(path: str) -> list[str]:
    """Return the folders around a normalized path, from the nearest one up."""
    ancestors = []
    while (parent := posixpath.dirname(path)) not in ("", path):
        ancestors.append(parent)
        path = parent
    return ancestors


def list_explicit_names(loaded: Loaded, stack: str) -> set[str]:
    """Return the names that the files set with the key `name`, unless they equal the default."""
    model = loaded.model
    return {
        name
        for section in (model["networks"], model["volumes"], model["secrets"], model["configs"])
        for key, entry in section.items()
        if (name := entry.get("name")) and name != name_in(stack, key)
    }


def has_extension(path: str) -> bool:
    """Return whether a path's name looks like that of a file."""
    return posixpath.splitext(path)[1] not in ("", ".d")


def show_path(loaded: Loaded, path: str) -> str:
    """Format a path relative to the project, or to `~` if it lies outside and that is shorter."""
    relative = posixpath.relpath(path, loaded.folder)
    home = loaded.environment.get("HOME")
    if relative.startswith("../") and home and home != "/" and is_within(path, home):
        from_home = posixpath.normpath(f"~/{posixpath.relpath(path, home)}")
        return min(relative, from_home, key=len)
    return relative if relative.partition("/")[0] in (".", "..") else f"./{relative}"


def name_path(loaded: Loaded, uses: Sequence[Use]) -> str:
    """Return a name for a mounted path, such as `./data`, that is the same on every client.

    A path outside the project that is written with `~` keeps that form.  Any other path is relative
    to the project's folder.
    """
    relative = posixpath.relpath(uses[0].mount["source"], loaded.folder)
    if relative.partition("/")[0] != "..":
        return relative if relative == "." else f"./{relative}"
    # `max` prefers any spelling with `~` to "", whatever the order of the mounts.
    from_home = max(use.mount.get("from_home", "") for use in uses)
    return from_home or relative


def name_data_directory(folder: str, path: str) -> str:
    """Return the volume's name, without the stack's, for a path in the project's `folder`."""
    return DATA_DIRECTORY + make_slug(posixpath.relpath(path, folder))


def name_folder_volume(name: str) -> str:
    """Return the volume's name, without the stack's, for a result of `name_path`."""
    return DATA_DIRECTORY + make_slug(name.removeprefix("./"))


def name_upload(stack: str, folder: str, path: str) -> str:
    """Return the name, without the stack's, of the secret or config that holds an uploaded file."""
    max_name_length = max(_NAME_CHARS - len(f"{stack}_file..12345678"), 1)
    digest = hash_path(posixpath.relpath(path, folder))
    return f"file.{sanitize(posixpath.basename(path))[-max_name_length:]}.{digest}"


def can_upload(files: Sequence[LocalFile], *, is_written: bool) -> bool:
    """Whether configs and secrets can stand for these files."""
    return not explain_no_upload("", files, is_written=is_written)


def explain_no_upload(shown: str, files: Sequence[LocalFile], *, is_written: bool) -> str:
    """Return why the files of a path cannot be uploaded, or "" if they can."""
    for file in files:
        name = f"{shown}/{file.name}".rstrip("/")
        if len(file.data) >= (max_bytes := PAYLOAD_BYTES[classify_upload(file)]):
            return f"{name} has more than {size_text(max_bytes)}: copy it into the image instead"
        is_database = file.data.startswith(b"SQLite format 3") or name.endswith("/PG_VERSION")
        is_single_empty_file = not file.data and not file.name
        if is_written and (is_database or is_single_empty_file):
            return (
                f"{name} seems to be for the service to write to, and an uploaded file is "
                "read-only: mount a named volume or an empty folder. If it is only read, add :ro"
            )
    return ""


def classify_upload(file: LocalFile) -> Kind:
    """Return the kind of a file's upload: a secret, unless everybody may read the file."""
    is_world_readable = file.mode & 0o004
    return "config" if is_world_readable else "secret"
