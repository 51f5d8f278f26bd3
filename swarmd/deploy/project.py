"""Finds a project as `docker compose` does: its files, its variables and its name."""

import contextlib
import os
import re
import stat
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from swarmd import compose
from swarmd.client.files import STDIN, explained, payload_data, text, yaml_text
from swarmd.compose.pin import PIN_KEY, Pin, read_pin
from swarmd.compose.project.mounts import Folder, LocalFile
from swarmd.compose.reading.document import Place, parse
from swarmd.compose.reading.envfile import parse_as_compose
from swarmd.compose.reading.interpolate import interpolate
from swarmd.compose.reading.paths import describe_remote_file, is_remote
from swarmd.deploy.files import load_files
from swarmd.deploy.messages import SILENT, record_warnings
from swarmd.errors import InvalidArgumentError
from swarmd.model.storage.folders import FINDER_FILE
lazy from swarmd.compose.project.versions import Scan
lazy from swarmd.deploy.folder_scans import scan_folder

_DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDE_FILES = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)
NAME_VARIABLE = "COMPOSE_PROJECT_NAME"
#: Upload limits per bind-mounted directory.
MOST_FILES = 100
MOST_BYTES = 2 << 20
_LFS_POINTER = b"version https://git-lfs.github.com/spec/"
_COPY_ADVICE = "copy it into the image instead"
#: Linux follows at most this many symbolic links in one path.
_MAX_LINKS = 40


class NoProjectError(InvalidArgumentError):
    """No Compose file was named or found."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Asked:
    """The command-line options that select a project; all may be empty."""

    files: Sequence[str] = ()
    name: str = ""
    env_files: Sequence[str] = ()
    directory: str = ""

    @classmethod
    def from_flags(cls, flags: Mapping[str, Any]) -> Self:
        """Read Compose's flags by their parameters' names.  Each may be missing."""
        return cls(
            files=flags.get("file", ()),
            name=flags.get("project_name") or "",
            env_files=flags.get("env_file", ()),
            directory=flags.get("project_directory") or "",
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Project:
    """A project, before its files are checked."""

    #: The project's name, which is also the name of its stack.
    name: str
    #: The absolute path of the project's folder.
    folder: Path
    #: The text of each Compose file by its name, in the order in which they override each other.
    texts: Mapping[str, str] = field(repr=False)
    variables: Mapping[str, str] = field(repr=False)
    #: The repository or upload that all of the project's files must be in.  It is None for the
    #: user's own project, which may read any file.
    root: Path | None = None
    #: The files and variables that were edited in the swarm, and not in `folder`.
    edited: Sequence[str] = ()
    #: The text of each other file that `load` has read, by its absolute path.
    read: dict[str, str] = field(default_factory=dict, repr=False, compare=False)
    #: The warnings that `find` gave about the `.env`, which may also be a service's `env_file`.
    warnings: Collection[str] = field(default=(), compare=False)
    #: Whether nobody has chosen the project's name, so that renaming the folder changes it.
    is_named_after_folder: bool = field(default=False, compare=False)

    @property
    def pin(self) -> Pin | None:
        """The only swarms to which the files allow a deployment, or None if they allow any.

        Raises InvalidArgumentError.
        """
        return read_pin(self.texts, self.variables)

    def is_private(self, _path: str, /) -> bool:
        """Whether a file may be uploaded only as a secret, whatever its mode."""
        return False

    def mask(self, message: str) -> str:
        """Return the message without the private values of the project's variables.

        This class hides nothing.  A subclass overrides the method if it has such values.
        """
        return message

    def read_text(self, path: str) -> str:
        """Read a file that the Compose files name.

        The planner reads the disk only through this method and the following ones.
        """
        return text(confine(self.root, path))

    def read_payload(self, path: str, kind: str, /) -> bytes:
        """Return the data of a secret or config."""
        return read_payload(self.root, path, kind)

    def read_mount(self, path: str, covered: Collection[str], /) -> list[LocalFile] | None:
        """Return the files of a bind mount, or None if `path` is missing; see `local_files`."""
        return local_files(self.folder, path, covered)

    def is_file(self, path: str) -> bool:
        """Whether a mounted path is a single file."""
        return os.path.isfile(path)  # noqa: PTH113 - Path.is_file raises if access is denied

    def leads_out(self, folder: str, path: str, /) -> bool:
        """Return whether `path` is reached through a link that would break in a copy of `folder`.

        The copy has another name and place, so a link that leaves the folder and returns breaks too.
        """
        remaining_parts = list(reversed(Path(path).relative_to(folder).parts))
        resolved_parts: list[str] = []
        link_count = 0
        while remaining_parts:
            name = remaining_parts.pop()
            current_path = Path(folder, *resolved_parts, name)
            if name == "..":
                if not resolved_parts:
                    return True
                resolved_parts.pop()
            elif os.path.islink(current_path):  # noqa: PTH114 - as in `is_file`
                target = current_path.readlink()
                link_count += 1
                if target.is_absolute() or link_count > _MAX_LINKS:
                    return True
                remaining_parts += reversed(target.parts)
            else:
                resolved_parts.append(name)
        return False

    def resolve_links(self, path: str, /) -> str:
        """Return where the symbolic links in a path lead.  The project's folder keeps its name."""
        real = Path(os.path.realpath(path))
        folder = os.path.realpath(self.folder)
        return str(self.folder / real.relative_to(folder) if real.is_relative_to(folder) else real)

    def read_folder_mode(self, path: str, /) -> int | None:
        """Return the mode that the upload of a folder gets.

        Return None if the folder comes from a Git commit or an upload, or cannot be examined.

        An uploaded folder belongs to root and is read-only.  Therefore only a folder that root owns
        may lock other users out, and the write bits in which the usual umasks differ are dropped.
        """
        if self.root is None:
            with contextlib.suppress(OSError):
                info = Path(path).stat()
                mode = info.st_mode & 0o755
                is_owned_by_root = info.st_uid == 0 and info.st_gid == 0
                return mode if is_owned_by_root else mode | 0o555
        return None

    def stat_file(self, path: str, /) -> LocalFile | None:
        """Return a file's owner and mode, without its data.

        Return None if the file is missing, or has no owner and mode of its own, as in a Git
        commit.
        """
        if self.root is None:
            with contextlib.suppress(OSError):
                info = Path(path).stat()
                return LocalFile("", b"", stat.S_IMODE(info.st_mode), info.st_uid, info.st_gid)
        return None

    def scan(
        self, folder: Folder, owner: tuple[int, int] | None, parts: Collection[str] = (), /
    ) -> Scan | None:
        """Scan a folder with `scan_folder`.  A subclass returns None to keep the deployed version."""
        return scan_folder(self.folder, folder, owner, parts)

    def _read_and_record(self, name: str) -> str:
        if name in self.texts:
            return self.texts[name]
        self.read[name] = self.read_text(name)
        return self.read[name]

    def load(
        self, profiles: Sequence[str] = (), named: Sequence[str] = ()
    ) -> tuple[compose.Loaded, list[dict[str, str]]]:
        """Load the project's files with Compose's semantics; see `load_files`."""
        return load_files(
            list(self.texts),
            profiles,
            variables=self.variables,
            folder=self.folder,
            named=named,
            read_text=self._read_and_record,
            is_compose=True,
        )

    def load_all(self) -> compose.Loaded:
        """Load the services of all profiles, to find their data.  Some may lack their `env_file`."""
        loaded, _ = load_files(
            list(self.texts),
            ["*"],
            variables=self.variables,
            folder=self.folder,
            read_text=self._read_and_record,
            is_compose=True,
            with_env_files=False,
        )
        return loaded


def confine(root: Path | None, path: str) -> str:
    """Return the path unchanged, after checking that its content is inside the repository `root`.

    Raises InvalidArgumentError if the path leads out of it, or if the file is in Git LFS.  Without
    a root, nothing is checked.
    """
    if root is None:
        return path
    # Unless it is strict, realpath skips the links of an overlong path, which the kernel follows.
    real = Path(os.path.realpath(path, strict=Path(path).exists()))
    if path == STDIN or not real.is_relative_to(root):
        raise InvalidArgumentError(
            f"{path} leads out of the repository or upload: name a file in it"
        )
    if real.is_file():
        with real.open("rb") as file:
            if file.read(len(_LFS_POINTER)) == _LFS_POINTER:
                raise InvalidArgumentError(
                    f"{real.relative_to(root)} is in Git LFS, which is not fetched: {_COPY_ADVICE}"
                )
    return path


def read_payload(root: Path | None, path: str, kind: str) -> bytes:
    """Read the data of a secret or config (`kind`).  Raises InvalidArgumentError; see `confine`."""
    return payload_data(confine(root, path), kind)


def find(
    asked: Asked,
    own: Mapping[str, str],
    warn: Callable[[str], None],
    *,
    needs_files: bool = True,
    root: Path | None = None,
) -> Project:
    """Find the project that the options select, by default that of the current directory.

    `own` has the client's environment variables.  If `needs_files` is False, a project's name
    without any Compose file is accepted.
    Raises InvalidArgumentError, and OSError for a file that cannot be read.
    """
    warnings: list[str] = []
    warn = record_warnings(SILENT._replace(warn=warn), warnings.append).warn
    start_folder = _project_directory(asked, asked.files)
    variables = _load_variables(asked, start_folder, own, warn, root)
    files_from_variables = _list_named_files(variables)
    name = asked.name or variables.get(NAME_VARIABLE, "")
    files = list(asked.files) or files_from_variables or _find_compose_files(start_folder)
    if not files and (needs_files or not name):
        raise NoProjectError(
            f"there is no {_DEFAULT_FILES[0]} in {start_folder} or above it: name a file with --file"
        )
    for file in files:
        if is_remote(file) and not Path(file).exists():
            raise InvalidArgumentError(describe_remote_file(file))
    folder = _project_directory(asked, files)
    if folder != start_folder and not asked.env_files:
        variables = _load_variables(asked, folder, variables, warn, root)
    texts = {file: yaml_text(confine(root, file)) for file in files}
    given_name = _validate_name(asked.name or variables.get(NAME_VARIABLE, ""))
    chosen_name = given_name or _read_name(texts, variables)
    name = chosen_name or normalize_name(folder.name)
    if not name:
        raise InvalidArgumentError(f"{folder} gives the project no name: add --project-name")
    return Project(
        name=name,
        folder=folder,
        texts=texts,
        variables={**variables, NAME_VARIABLE: name},
        root=root,
        warnings=warnings,
        is_named_after_folder=not chosen_name,
    )


def may_be_pinned(environ: Mapping[str, str]) -> bool:
    """Return whether the current directory's Compose files may restrict it to certain swarms.

    This only searches the files for `PIN_KEY`, so it works even if `find` would fail.
    """
    with contextlib.suppress(OSError):
        files = _list_named_files(environ) or _find_compose_files(Path.cwd())
        return any(PIN_KEY.encode() in Path(file).read_bytes() for file in files)
    return False


def _list_named_files(variables: Mapping[str, str]) -> list[str]:
    separator = variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
    return [entry for entry in variables.get("COMPOSE_FILE", "").split(separator) if entry]


def _project_directory(options: Asked, files: Sequence[str]) -> Path:
    first = files[0] if files and files[0] != STDIN else "."
    return Path(os.path.normpath(Path(options.directory or Path(first).parent).absolute()))


def _find_compose_files(start: Path) -> list[str]:
    """Return the nearest default Compose file in `start` or above it, with its override file."""
    for folder in (start, *start.parents):
        main = [name for name in _DEFAULT_FILES if (folder / name).is_file()]
        override = [name for name in _OVERRIDE_FILES if (folder / name).is_file()]
        if main:
            return [os.path.relpath(folder / name) for name in (main[0], *override[:1])]
    return []


def _load_variables(
    options: Asked,
    folder: Path,
    environ: Mapping[str, str],
    warn: Callable[[str], None],
    root: Path | None,
) -> dict[str, str]:
    """Merge the env files and the environment.  The environment wins, then later files."""
    named_files = options.env_files or [
        entry for entry in environ.get("COMPOSE_ENV_FILES", "").split(",") if entry
    ]
    is_disabled = environ.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "true")
    dotenv = folder / ".env"  # a password manager may keep a named pipe there
    default_files = (
        [os.path.relpath(dotenv)]
        if dotenv.exists() and not (is_disabled or dotenv.is_dir())
        else []
    )
    variables: dict[str, str] = {}
    for file in named_files or default_files:
        content = text(confine(root, file))
        variables |= parse_as_compose(content, {**variables, **environ}, name=file, warn=warn)
    return {**variables, **environ}


def normalize_name(name: str) -> str:
    """Lowercase a name, and drop the characters that a project's name may not contain."""
    return re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-")


def _validate_name(name: str) -> str:
    if name != normalize_name(name):
        raise InvalidArgumentError(
            f'invalid project name "{name}": use lowercase letters, digits, - and _, and begin with '
            "a letter or digit"
        )
    return name


def _read_name(texts: Mapping[str, str], variables: Mapping[str, str]) -> str:
    """Return the last top-level `name` in the files, or "" if they have none."""
    names = [
        str(interpolate(document.values["name"], Place(document, ("name",)), variables))
        for file, content in texts.items()
        for document in parse(file, content, is_compose=True)
        if document.values.get("name")
    ]
    return normalize_name(names[-1]) if names else ""


def local_files(
    folder: Path, mounted: str, covered: Collection[str] = ()
) -> list[LocalFile] | None:
    """Read the files of a bind mount for upload; None if its source does not exist.

    `folder` is the project's folder, and `mounted` is the mount's source.  `covered` has the
    relative paths that other mounts hide, which are skipped.  This function serves as the project's
    `mounts.Look`.  Raises InvalidArgumentError if the files exceed the upload limits.
    """
    root = Path(mounted)
    files = []
    size = 0
    try:
        if not root.exists():
            return None
        real_folder = folder.resolve()
        real_root = root.resolve()
        allowed = (real_folder, real_root)
        escapes_project = root.is_relative_to(folder) and not real_root.is_relative_to(real_folder)
        for path, mask in _walk(root, allowed, {root / name for name in covered}):
            if escapes_project:  # the Compose file does not reveal the link
                raise InvalidArgumentError(
                    "leads out of the project by a link: to upload what is there, mount "
                    + os.path.relpath(real_root, folder)
                )
            with path.open("rb") as file:
                data = file.read(MOST_BYTES + 1)
                info = os.fstat(file.fileno())
            name = "" if path == root else path.relative_to(root).as_posix()
            mode = stat.S_IMODE(info.st_mode) & ~mask
            files.append(LocalFile(name, data, mode, info.st_uid, info.st_gid))
            size += len(data)
            if len(files) > MOST_FILES or size > MOST_BYTES:
                raise InvalidArgumentError(
                    f"is too large to upload, with more than {MOST_FILES} files or "
                    f"{MOST_BYTES >> 20} MiB: {_COPY_ADVICE}"
                )
    except OSError as error:
        raise InvalidArgumentError(
            f"cannot be uploaded ({explained(error)}): {_COPY_ADVICE}"
        ) from error
    return files


def _walk(
    path: Path,
    allowed: Sequence[Path],
    hidden: set[Path],
    ancestors: Sequence[Path] = (),
    mask: int = 0,
) -> Iterator[tuple[Path, int]]:
    """Yield each regular file, with the mode bits that its folders deny.

    Raises InvalidArgumentError for a link that forms a loop or leads out of the `allowed` folders.
    """
    real = path.resolve() if path.exists() else path
    if ancestors and (real in ancestors or not any(map(real.is_relative_to, allowed))):
        raise InvalidArgumentError(
            f"has the link {path.name}, which leads out of it: {_COPY_ADVICE}"
        )
    if path.is_dir():
        if not path.stat().st_mode & stat.S_IXOTH:  # other users cannot reach the files in it
            mask |= stat.S_IRWXO
        for entry in sorted(set(path.iterdir()) - hidden - {path / FINDER_FILE}):
            yield from _walk(entry, allowed, hidden, (*ancestors, real), mask)
    elif path.is_file():
        yield path, mask
    else:
        raise InvalidArgumentError(
            f"cannot be uploaded, because {path.name} is no regular file: {_COPY_ADVICE}"
        )
