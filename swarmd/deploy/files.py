"""Reads stack files and the files beside them, for `compose`."""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from swarmd import compose
from swarmd.compose.dialects.differences import with_differences


def load_files(  # noqa: PLR0913 - all that the outcome depends on
    names: Sequence[str],
    profiles: Sequence[str],
    *,
    variables: Mapping[str, str],
    folder: Path,
    read_text: Callable[[str], str],
    named: Sequence[str] = (),
    interpolate: bool = True,
    is_compose: bool = False,
    with_env_files: bool = True,
) -> tuple[compose.Loaded, list[dict[str, str]]]:
    """Load Compose files, each of which overrides those before it.

    Return the result, and the Compose files as written, including those that they include or
    extend.  Env files are not among them, because they hold passwords.

    The `profiles` are enabled, and so are those of the `named` services.  `folder` is the absolute
    path of the first file's folder.  `read_text` is called with each of `names` as given, and with
    the absolute path of every other file.

    With `is_compose`, the files mean what they mean to Docker Compose, and `variables` must include
    those of the `.env`.  Without it, notes say where Compose's meaning would differ.  For
    `with_env_files`, see `compose.load`.

    Raises InvalidArgumentError if a file is invalid, and OSError if a file cannot be read.
    """
    texts = {name: read_text(name) for name in names}

    def read(name: str) -> str:
        display_name = os.path.normpath(Path(names[0]).parent / name)
        if display_name not in texts:
            texts[display_name] = read_text(str(folder / name))
        return texts[display_name]

    load = partial(
        compose.load,
        [(name, texts[name]) for name in names],
        variables
        if is_compose
        else compose.Variables(variables, lambda: _read_dotenv(folder, variables, read_text)),
        asked_profiles=profiles,
        named=named,
        interpolate=interpolate,
        read_file=read,
        folder=str(folder),
        with_env_files=with_env_files,
    )
    loaded = load(is_compose=is_compose)
    if interpolate and not is_compose:
        loaded = with_differences(loaded, partial(load, is_compose=True))
    parsed = {document.name for document in loaded.documents}
    return loaded, [{"Name": name, "Text": texts[name]} for name in texts if name in parsed]


def _read_dotenv(
    folder: Path, variables: Mapping[str, str], read_text: Callable[[str], str]
) -> dict[str, str]:
    """Return the variables of the `.env` in a folder, if there is one."""
    file = folder / ".env"
    if not file.is_file():
        return {}
    return compose.parse_env_file(read_text(str(file)), variables, name=str(file))
