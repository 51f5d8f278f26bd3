"""Resolves a file's relative paths against its directory, and reads files there."""

import posixpath
from collections.abc import Callable
from dataclasses import dataclass

from swarmd.compose.reading.budget import file_steps
from swarmd.compose.reading.document import Document, Place, parse
from swarmd.compose.reading.paths import describe_remote_file, is_remote
from swarmd.errors import InvalidArgumentError

#: Takes a path relative to the first file's folder, and returns the file's text.  Raises OSError or
#: InvalidArgumentError.
ReadFile = Callable[[str], str]
_OPEN_STEPS = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Folder:
    """The folder of the first Compose file, or of a file that it extends or includes."""

    #: The absolute path, which is used for mounts and for the files of secrets.
    path: str
    #: The path as messages show it.
    shown: str
    #: The path relative to the first file's folder.  It is empty for that folder itself.
    inner: str = ""
    read_file: ReadFile | None

    def below(self, path: str) -> Folder:
        """Return the folder at a path relative to this one."""
        return Folder(
            path=posixpath.normpath(posixpath.join(self.path, path)),
            shown=posixpath.join(self.shown, path),
            inner=posixpath.join(self.inner, path),
            read_file=self.read_file,
        )

    def text(self, path: str, at: Place) -> str:
        """Read the file of variables `path`, which the compose file names at `at`.

        Raises FileNotFoundError if it is missing, and ComposeError if it cannot be read.
        """
        text = self._read(path, at)
        at.spend(file_steps(text))
        return text

    def _read(self, path: str, at: Place) -> str:
        at.spend(_OPEN_STEPS)
        if self.read_file is None:
            raise at.refusal(f"{path} cannot be read from here")
        try:
            return self.read_file(posixpath.join(self.inner, path))
        except FileNotFoundError:
            raise
        except (OSError, UnicodeError, InvalidArgumentError) as error:
            raise at.refusal(f"cannot read {path}: {error}") from error

    def documents(self, path: str, at: Place) -> tuple[Document, ...]:
        """Read and parse another Compose file.  Raises ComposeError."""
        try:
            text = self._read(path, at)
        except FileNotFoundError as error:
            problem = describe_remote_file(path) if is_remote(path) else f"{path} not found"
            raise at.refusal(problem) from error
        name = posixpath.normpath(posixpath.join(self.shown, path))
        return parse(name, text, at.document.budget, is_compose=at.is_compose)
