"""Reads stack files and the files beside them, for `compose`."""

import os
from collections.abc import Sequence
from pathlib import Path

from swarmd import compose
from swarmd.cli.files import STDIN, text
from swarmd.cli.format.tables import Json
from swarmd.errors import InvalidArgumentError


def load(
    given: Sequence[str], profiles: Sequence[str], *, interpolate: bool = True
) -> compose.Loaded:
    """As `load_with_files`, without the files."""
    return load_with_files(given, profiles, interpolate=interpolate)[0]


def load_with_files(
    given: Sequence[str], profiles: Sequence[str], *, interpolate: bool = True
) -> tuple[compose.Loaded, list[Json]]:
    """Load the files that `-c` names; each value may be a comma-separated list.

    Also returns the Compose files as written, with those that they include or extend.  Files of
    variables are not among them, because they hold passwords.
    `profiles` are those whose services are wanted too.

    Raises:
        InvalidArgumentError: none is named, or one is wrong.
        OSError: one cannot be read.
    """
    names = [name for listed in given for name in listed.split(",")]
    if not names:
        raise InvalidArgumentError("Specify a Compose file (with --compose-file)")
    # Paths in all the files are meant from the first one's folder.
    folder = Path.cwd() if names[0] == STDIN else Path(names[0]).absolute().parent
    texts = {name: text(name) for name in names}

    def read(name: str) -> str:
        shown = os.path.normpath(Path(names[0]).parent / name)
        texts[shown] = text(str(folder / name))
        return texts[shown]

    loaded = compose.load(
        [(name, texts[name]) for name in names],
        compose.Variables(os.environ, lambda: dotenv(folder)),
        asked_profiles=profiles,
        interpolate=interpolate,
        read_file=read,
        folder=str(folder),
    )
    parsed = {document.name for document in loaded.documents}
    return loaded, [{"Name": name, "Text": texts[name]} for name in texts if name in parsed]


def dotenv(folder: Path) -> dict[str, str]:
    """The variables of the `.env` in a folder, if there is one."""
    file = folder / ".env"
    if not file.is_file():
        return {}
    return compose.parse_env_file(text(str(file)), os.environ, name=str(file))
