"""Finds the paths of the client's machine that a project mounts, and names them and their volumes.

`layout` decides what becomes of them, and `carry` writes that into the project.
"""

import hashlib
import posixpath
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from swarmd.compose import model
from swarmd.compose.load import Loaded
from swarmd.compose.payloads import Kind
from swarmd.compose.reading.document import Place
from swarmd.compose.reading.paths import absolute
from swarmd.lib.golang import size_text
from swarmd.model.limits import PAYLOAD_BYTES
from swarmd.model.storage import folders as folder_names
from swarmd.model.storage import volumes
from swarmd.model.storage.writers import is_within

#: How the volumes of data directories begin, after the stack's name.
DATA_DIRECTORY = folder_names.DATA_DIRECTORY
#: And those of anonymous volumes.
UNNAMED = volumes.UNNAMED
#: At the top of a file: the paths that stay bind mounts.
BIND_KEY = "x-swarmd-bind"
_NAME_CHARS = 64
#: The remedy for a path that cannot take writes.
FOR_DATA = "If the service keeps data there, mount a named volume"
#: How a line of the plan ends that is a warning where nobody reads the plan.
EMPTY_MOUNT = "has no files, and is mounted as an empty directory"


class LocalFile(NamedTuple):
    """A file of the client."""

    #: from the mounted path; empty if that is the file itself
    name: str
    data: bytes
    mode: int = 0o644
    uid: int = 0
    gid: int = 0


#: An absolute path → the files at or below it; None if it does not exist.
#: Raises InvalidArgumentError, with the remedy, if they cannot travel.
Look = Callable[[str], Sequence[LocalFile] | None]


class Folder(NamedTuple):
    """A mounted folder or file of the project that is a volume in the swarm."""

    #: absolute
    path: str
    #: for people
    shown: str = ""
    #: the full name
    volume: str = ""
    #: of a single file, which lies in the volume's root
    file_name: str = ""
    is_written: bool = True
    #: relative paths that other mounts hide from all its services
    covered: Collection[str] = ()
    #: it has no volume yet, and would be an upload if its mounts had `:ro`
    may_be_upload: bool = False

    def overlaps(self, inner: str) -> bool:
        """Whether a service sees that other path through this one."""
        is_hidden = any(is_within(inner, f"{self.path}/{name}") for name in self.covered)
        return inner != self.path and is_within(inner, self.path) and not is_hidden


class Part(NamedTuple):
    """A path inside the volume of a folder around it."""

    #: from the volume's root
    subpath: str
    #: the client lacks it, and a service that runs first is to create it
    is_generated: bool = False


@dataclass(frozen=True, slots=True)
class Carried:
    """A project that mounts nothing of the client's machine."""

    loaded: Loaded
    #: the `file` of a new config or secret → its data
    data: Mapping[str, bytes] = field(repr=False)
    #: for the plan
    lines: Sequence[str]
    #: those that its services mount
    folders: Sequence[Folder] = ()
    #: by the name of such a volume: the paths in it that are mounted by themselves
    parts: Mapping[str, Sequence[Part]] = field(default_factory=dict)


class Use(NamedTuple):
    """One mount of a service."""

    service: model.Service
    mount: model.Mount
    at: Place
    #: the service's
    name: str


def list_uses(loaded: Loaded) -> list[Use]:
    """All mounts of all services."""
    return [
        Use(service, mount, loaded.place("services", name, "volumes"), name)
        for name, service in loaded.model["services"].items()
        for mount in service.get("volumes", [])
    ]


def read_bound_paths(loaded: Loaded) -> list[str]:
    """The absolute paths of `BIND_KEY`.  Raises ComposeError."""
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
    """The mounts of each path of the client's machine."""
    bound = read_bound_paths(loaded)
    return {
        path: uses
        for path, uses in find_all_uses(loaded).items()
        if not any(is_within(path, top) for top in bound)
    }


def find_all_uses(loaded: Loaded) -> dict[str, list[Use]]:
    """As `find_uses`, with the paths of `BIND_KEY` that are not located yet."""
    paths: dict[str, list[Use]] = {}
    folder = posixpath.normpath(loaded.folder)
    for use in list_uses(loaded):
        source = posixpath.normpath(use.mount.get("source", ""))
        is_own = folder != "/" and is_within(source, folder) and not use.mount.get("is_on_node")
        if use.mount.get("type") == "bind" and (is_own or use.mount.get("is_relative")):
            paths.setdefault(source, []).append(use)
    return paths


def find_covered(uses: Sequence[Use]) -> frozenset[str]:
    """The relative paths in a mounted folder at which each of its services has another mount."""
    return find_covered_by_path({"": uses})[""]


def find_covered_by_path(paths: Mapping[str, Sequence[Use]]) -> dict[str, frozenset[str]]:
    """`find_covered` for each path."""
    services = {use.name: use.service for uses in paths.values() for use in uses}
    below: dict[tuple[str, str], set[str]] = {}
    for name, service in services.items():
        for target in map(get_target, service["volumes"]):
            for outer in list_ancestors(target):
                below.setdefault((name, outer), set()).add(posixpath.relpath(target, outer))
    return {
        path: frozenset.intersection(
            *(frozenset(below.get((use.name, get_target(use.mount)), ())) for use in uses)
        )
        for path, uses in paths.items()
    }


def get_target(mount: model.Mount) -> str:
    """Its normal path in the container."""
    return posixpath.normpath(mount.get("target", ""))


def list_ancestors(path: str) -> list[str]:
    """The folders around a normal path, from the nearest one up."""
    found = []
    while (parent := posixpath.dirname(path)) not in ("", path):
        found.append(parent)
        path = parent
    return found


def show_path(loaded: Loaded, path: str) -> str:
    """From the project's folder, or from `~` if that is shorter for a path outside."""
    relative = posixpath.relpath(path, loaded.folder)
    home = loaded.environment.get("HOME")
    if relative.startswith("../") and home and home != "/" and is_within(path, home):
        from_home = posixpath.normpath(f"~/{posixpath.relpath(path, home)}")
        return min(relative, from_home, key=len)
    return relative if relative.partition("/")[0] in (".", "..") else f"./{relative}"


def name_path(loaded: Loaded, uses: Sequence[Use]) -> str:
    """A mounted path as it is on any client: from `~` if it is written so, else from the project."""
    relative = posixpath.relpath(uses[0].mount["source"], loaded.folder)
    if relative.partition("/")[0] != "..":
        return relative if relative == "." else f"./{relative}"
    return max(use.mount.get("from_home", "") for use in uses) or relative


def name_data_directory(folder: str, path: str) -> str:
    """The name within the project of the volume for a path in the project's `folder`."""
    return DATA_DIRECTORY + _slug(posixpath.relpath(path, folder))


def name_folder_volume(name: str) -> str:
    """As `name_data_directory`, for a path by its `name_path`."""
    return DATA_DIRECTORY + _slug(name.removeprefix("./"))


def name_upload(stack: str, folder: str, path: str) -> str:
    """The name within the project of the secret or config for a file in the project's `folder`."""
    room = max(_NAME_CHARS - len(f"{stack}_file..12345678"), 1)
    digest = _digest(posixpath.relpath(path, folder))
    return f"file.{_plain(posixpath.basename(path))[-room:]}.{digest}"


def name_anonymous_volume(service: str, target: str) -> str:
    """Its name within the project."""
    return UNNAMED + _slug(posixpath.normpath(f"{service}/{target}"))


def can_upload(files: Sequence[LocalFile], *, is_written: bool) -> bool:
    """Whether configs and secrets can stand for these files."""
    return not explain_no_upload("", files, is_written=is_written)


def explain_no_upload(shown: str, files: Sequence[LocalFile], *, is_written: bool) -> str:
    """The refusal of a path whose files cannot be uploaded; empty if they can."""
    for file in files:
        name = f"{shown}/{file.name}".rstrip("/")
        if len(file.data) >= (most := PAYLOAD_BYTES[classify_upload(file)]):
            return f"{name} has more than {size_text(most)}: copy it into the image instead"
        is_database = file.data.startswith(b"SQLite format 3") or name.endswith("/PG_VERSION")
        if is_written and (is_database or not (file.data or file.name)):
            return (
                f"{name} seems to be for the service to write to, and an uploaded file is "
                "read-only: mount a named volume or an empty folder. If it is only read, add :ro"
            )
    return ""


def classify_upload(file: LocalFile) -> Kind:
    """A file that not everybody may read is a secret."""
    return "config" if file.mode & 0o004 else "secret"


def _plain(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9_.-]", "-", text)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:8]


def _slug(path: str) -> str:
    """A part of a volume's name that no other path has.  Changing it would lose users' data."""
    if re.fullmatch(r"[A-Za-z0-9_/-]{1,100}", path):
        return path.replace("/", ".")
    return f"{_plain(path)[-100:]}..{_digest(path)}"
