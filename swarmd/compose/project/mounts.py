"""Decides what becomes of the paths that a project mounts from the client's machine.

    a `Folder`, as `folders` has chosen     becomes a volume
    another file, or a small folder         is uploaded as configs; as secrets if it is not world-readable

An upload is read-only, so a write fails and is not lost.  An anonymous volume gets a name, because it
has to outlast its task.
"""

import copy
import hashlib
import posixpath
import re
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple, cast

from swarmd.compose import model
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Remark, Severity
from swarmd.compose.payloads import SECTIONS, Kind
from swarmd.compose.reading.document import Place
from swarmd.compose.reading.paths import absolute
from swarmd.compose.unstartable import check_startable
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import size_text
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.limits import PAYLOAD_BYTES
from swarmd.model.storage import folders as folder_names
from swarmd.model.storage import volumes
from swarmd.model.storage.folders import PLACEHOLDERS
from swarmd.model.storage.writers import is_within

#: How the volumes of data directories begin, after the stack's name.
DATA_DIRECTORY = folder_names.DATA_DIRECTORY
#: And those of anonymous volumes.
UNNAMED = volumes.UNNAMED
#: At the top of a file: the paths that stay bind mounts.
BIND_KEY = "x-swarmd-bind"
#: A config cannot be empty, but its template can expand to nothing.
_NOTHING = b'{{""}}'
_NAME_CHARS = 64
_FOR_WRITES = "If the service writes there, add :rw"
_FOR_DATA = "If the service keeps data there, mount a named volume"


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

    def overlaps(self, inner: str) -> bool:
        """Whether a service sees that other path through this one."""
        is_hidden = any(is_within(inner, f"{self.path}/{name}") for name in self.covered)
        return inner != self.path and is_within(inner, self.path) and not is_hidden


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


def carried(
    loaded: Loaded,
    stack: str,
    look: Look,
    has_volume: Callable[[str], bool],
    folders: Sequence[Folder] = (),
    is_private: Callable[[str], bool] = lambda _path: False,
) -> Carried:
    """Replace those mounts.  `has_volume` tells whether the swarm has one.  Raises ComposeError.

    A writable folder without files, or with a volume, becomes one even if `folders` lacks it.
    """
    check_startable(loaded)
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    return _Carrier(loaded, stack, look, has_volume, is_private).carried(folders)


class Use(NamedTuple):
    """One mount of a service."""

    service: model.Service
    mount: model.Mount
    at: Place
    #: the service's
    name: str


def _list_uses(loaded: Loaded) -> list[Use]:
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
    sources = [posixpath.normpath(use.mount.get("source", "")) for use in _list_uses(loaded)]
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
    for use in _list_uses(loaded):
        source = posixpath.normpath(use.mount.get("source", ""))
        is_own = folder != "/" and is_within(source, folder) and not use.mount.get("is_on_node")
        if use.mount.get("type") == "bind" and (is_own or use.mount.get("is_relative")):
            paths.setdefault(source, []).append(use)
    return paths


def find_covered(uses: Sequence[Use]) -> frozenset[str]:
    """The relative paths in a mounted folder at which each of its services has another mount."""
    found = []
    for use in uses:
        target = posixpath.normpath(use.mount.get("target", ""))
        others = {posixpath.normpath(mount.get("target", "")) for mount in use.service["volumes"]}
        inner = (other for other in others - {target} if is_within(other, target))
        found.append(frozenset(posixpath.relpath(other, target) for other in inner))
    return frozenset.intersection(*found)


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


class _Carrier:
    """Changes its model in place; lives for one call."""

    def __init__(
        self,
        loaded: Loaded,
        stack: str,
        look: Look,
        has_volume: Callable[[str], bool],
        is_private: Callable[[str], bool],
    ) -> None:
        self._is_private = is_private
        self._loaded = loaded
        self._stack = stack
        self._look = look
        self._has_volume = has_volume
        self._folder = posixpath.normpath(loaded.folder)
        self._data: dict[str, bytes] = {}
        self._lines: list[str] = []
        self._notes = list(loaded.notes)

    def carried(self, folders: Sequence[Folder]) -> Carried:
        paths = find_uses(self._loaded)
        covered = {path: find_covered(uses) for path, uses in paths.items()}
        for use in _list_uses(self._loaded):
            if use.mount.get("type") == "volume" and not use.mount.get("source"):
                self._name_volume(use.name, use)
        kept = {folder.path: folder for folder in folders if folder.path in paths}
        for path, uses in paths.items():
            if path in kept:
                self._mount_volume(kept[path], uses)
        for path, uses in paths.items():
            if path not in kept and (folder := self._carry(path, uses)):
                kept[path] = folder
        for folder in (folder for folder in kept.values() if folder.is_written):
            # An uploaded file has the project's content, as the folder around it has.
            for path in (path for path in paths if path not in self._data):
                other = Folder(path, show_path(self._loaded, path), covered=covered[path])
                if path in kept and self._may_part(folder, kept[path], paths):
                    self._note_overlap(folder, kept[path], paths[path][0].at)
                else:
                    _check_apart(folder, other, paths[path][0].at)
        loaded = replace(self._loaded, notes=tuple(self._notes))
        return Carried(loaded, self._data, self._lines, list(kept.values()))

    def _may_part(self, first: Folder, second: Folder, paths: Mapping[str, Sequence[Use]]) -> bool:
        """Folders below `~` begin empty, and one service needs no two mounts to share files."""
        users = {use.name for folder in (first, second) for use in paths[folder.path]}
        is_inside = is_within(first.path, self._folder) or is_within(second.path, self._folder)
        return len(users) == 1 and not is_inside

    def _note_overlap(self, outer: Folder, inner: Folder, at: Place) -> None:
        if outer.overlaps(inner.path):
            why = f"{inner.shown} is a volume of its own, whose files {outer.shown} does not show"
            self._notes.append(at.remark(Severity.DIFFERENT, why))

    def _carry(self, path: str, uses: Sequence[Use]) -> Folder | None:
        """Replace the mounts of one path.  Returns it if it became a volume."""
        shown = show_path(self._loaded, path)
        is_inside = is_within(path, self._folder)
        folder = Folder(path, shown, f"{self._stack}_{name_data_directory(self._folder, path)}")
        writer = next((use for use in uses if not use.mount.get("read_only")), None)
        at = (writer or uses[0]).at
        is_below_home = (name := name_path(self._loaded, uses)).startswith("~")
        if is_below_home:
            volume = f"{self._stack}_{DATA_DIRECTORY}{_slug(name)}"
            folder = Folder(path, name, volume, covered=find_covered(uses))
        is_kept = writer and (is_inside or is_below_home) and self._has_volume(folder.volume)
        if is_kept and not self._is_file(path):
            return self._mount_volume(folder, uses)
        try:
            files = self._look(path)
        except InvalidArgumentError as error:
            advice = f". {_FOR_DATA}, or move the folder away to start empty" if writer else ""
            if writer and is_inside:
                command = f"swarmd volume import SERVICE {shlex.quote(shown)}"
                advice += f". To bring a folder's data along, run `{command}` first"
            raise at.refusal(f"{shown} {error}{advice}") from error
        if files and any(posixpath.basename(file.name) not in PLACEHOLDERS for file in files):
            if refusal := _explain_refusal(shown, files, is_written=writer is not None):
                raise at.refusal(refusal)
            self._upload(path, files, uses)
            is_open = is_inside and not any(use.mount.get("read_only") is False for use in uses)
            is_open = is_open and not self._is_private(path)
            advice = f". {_FOR_WRITES if is_open else _FOR_DATA}; if not, add :ro" if writer else ""
            size = size_text(sum(len(file.data) for file in files))
            line = f"{shown} is uploaded ({size}), and is read-only{advice}"
            self._lines.append(line if advice else Remark(line, "uploaded, and read-only", shown))
            self._lines += [Remark(f"  {shown}/{file.name}") for file in files if file.name]
            return None
        if not (is_inside or (is_below_home and writer)):
            raise at.refusal(
                f"{shown} is outside the project, and has no files to upload: mount a named "
                "volume, or write the absolute path that it has on the node"
            )
        if writer:
            return self._mount_volume(folder, uses)
        self._upload(path, (), uses)
        self._lines.append(f"{shown} {EMPTY_MOUNT}")
        return None

    def _is_file(self, path: str) -> bool:
        """A file that was missing at an earlier deployment has left a volume of its name."""
        try:
            return any(not file.name for file in self._look(path) or ())
        except InvalidArgumentError:
            return False  # a folder with the data of a local run

    def _mount_volume(self, folder: Folder, uses: Sequence[Use]) -> Folder:
        volume = folder.volume.removeprefix(f"{self._stack}_")
        self._loaded.model["volumes"][volume] = {}
        if self._is_private(folder.path):
            why = (
                f"{folder.shown} has the given variables, and stays in the unencrypted volume "
                f"{folder.volume}, which may hold the service's writes. If it is only read, write "
                f":ro to make it a secret, and then remove that volume and {folder.volume}"
                f"{folder_names.STORE_SUFFIX}"
            )
            self._notes.append(uses[0].at.remark(Severity.DIFFERENT, why))
        for use in uses:
            use.mount.pop("bind", None)
            use.mount.update({"type": "volume", "source": volume})
            if folder.file_name:
                use.mount["volume"] = {"subpath": folder.file_name, "nocopy": True}
        return folder

    def _upload(self, path: str, files: Sequence[LocalFile], uses: Sequence[Use]) -> None:
        for service, mount, *_ in uses:
            target = posixpath.normpath(mount.get("target", ""))
            others = (posixpath.normpath(other.get("target", "")) for other in service["volumes"])
            covered = [other for other in others if other != target and is_within(other, target)]
            covered += [
                payload.get("target", "")
                for key in SECTIONS.values()
                for payload in service.get(key, [])
            ]
            for file in files:
                place = posixpath.normpath(posixpath.join(target, file.name))
                if not any(is_within(place, other) for other in covered if other):
                    self._add(service, posixpath.join(path, file.name).rstrip("/"), file, place)
            index = service["volumes"].index(mount)
            # It hides what the image has there, and takes no writes.
            empty: model.Mount = {"type": "tmpfs", "target": target, "read_only": True}
            service["volumes"][index : index + 1] = [] if files and not files[0].name else [empty]

    def _add(self, service: model.Service, path: str, file: LocalFile, target: str) -> None:
        kind = _kind(file)
        relative = posixpath.relpath(path, self._folder)
        room = max(_NAME_CHARS - len(f"{self._stack}_file..12345678"), 1)
        name = f"file.{_plain(posixpath.basename(path))[-room:]}.{_digest(relative)}"
        self._data[path] = file.data or _NOTHING
        entry: model.FileObject = (
            {"file": path} if file.data else {"file": path, "template_driver": "golang"}
        )
        self._loaded.model[SECTIONS[kind]][name] = entry
        use: model.Reference = {"source": name, "target": target}
        if kind == "secret":
            use |= {"uid": str(file.uid), "gid": str(file.gid), "mode": file.mode & 0o550}
        else:
            use["mode"] = 0o555 if file.mode & 0o100 else 0o444
        service.setdefault(SECTIONS[kind], []).append(use)

    def _name_volume(self, name: str, use: Use) -> None:
        deploy = use.service.get("deploy", {})
        target = use.mount.get("target", "")
        if deploy.get("replicas", 1) > 1 or deploy.get("mode", "replicated") != "replicated":
            why = f"each new task gets an empty volume at {target}: name it to keep its data"
            if deploy.get("labels", {}).get(COMPOSE) != "yes":  # else see `image_volumes`
                self._notes.append(use.at.remark(Severity.DIFFERENT, why))
        elif not use.mount.get("read_only"):
            volume = name_anonymous_volume(name, target)
            self._loaded.model["volumes"][volume] = {}
            use.mount["source"] = volume


def name_anonymous_volume(service: str, target: str) -> str:
    """Its name within the project."""
    return UNNAMED + _slug(posixpath.normpath(f"{service}/{target}"))


def _check_apart(folder: Folder, other: Folder, at: Place) -> None:
    """Two mounts of which one lies in the other show the same files only on one host."""
    if folder.overlaps(other.path) or other.overlaps(folder.path):
        raise at.refusal(
            f"{other.shown} overlaps the data directory {folder.shown}, and "
            "the two would not share their files: mount only the outer one, or move one"
        )


def can_upload(files: Sequence[LocalFile], *, is_written: bool) -> bool:
    """Whether configs and secrets can stand for these files."""
    return not _explain_refusal("", files, is_written=is_written)


def _explain_refusal(shown: str, files: Sequence[LocalFile], *, is_written: bool) -> str:
    for file in files:
        name = f"{shown}/{file.name}".rstrip("/")
        if len(file.data) >= (most := PAYLOAD_BYTES[_kind(file)]):
            return f"{name} has more than {size_text(most)}: copy it into the image instead"
        is_database = file.data.startswith(b"SQLite format 3") or name.endswith("/PG_VERSION")
        if is_written and (is_database or not (file.data or file.name)):
            return (
                f"{name} seems to be for the service to write to, and an uploaded file is "
                "read-only: mount a named volume or an empty folder. If it is only read, add :ro"
            )
    return ""


def _kind(file: LocalFile) -> Kind:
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
