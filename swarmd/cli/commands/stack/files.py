"""Loads the files that `-c` names, with the variables of this process."""

import os
from collections.abc import Sequence
from pathlib import Path

from swarmd import compose
from swarmd.cli.format.tables import Json
from swarmd.client.files import STDIN, text
from swarmd.deploy.files import load_files
from swarmd.errors import InvalidArgumentError


def load(
    given: Sequence[str], profiles: Sequence[str], *, interpolate: bool = True
) -> compose.Loaded:
    """As `load_with_files`, without the files."""
    return load_with_files(given, profiles, interpolate=interpolate)[0]


def folder_of(given: Sequence[str]) -> Path:
    """The first file's folder, from which the paths in all the files are meant."""
    first = given[0].partition(",")[0]
    return Path.cwd() if first == STDIN else Path(first).absolute().parent


def load_with_files(
    given: Sequence[str], profiles: Sequence[str], *, interpolate: bool = True
) -> tuple[compose.Loaded, list[Json]]:
    """As `load_files`; each value of `-c` may be a comma-separated list.

    Raises:
        InvalidArgumentError: none is named, or one is wrong.
        OSError: one cannot be read.
    """
    names = [name for listed in given for name in listed.split(",")]
    if not names:
        raise InvalidArgumentError("Specify a Compose file (with --compose-file)")
    return load_files(
        names,
        profiles,
        variables=os.environ,
        folder=folder_of(given),
        read_text=text,
        interpolate=interpolate,
    )
