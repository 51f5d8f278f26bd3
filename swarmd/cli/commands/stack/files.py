"""Loads the files that `-c` names, with the variables of this process."""

import os
from collections.abc import Sequence
from pathlib import Path

from swarmd import compose
from swarmd.cli.format.tables import Json
from swarmd.client.files import STDIN, text, yaml_text
from swarmd.compose.pin import Pin, read_pin
from swarmd.deploy.files import load_files
from swarmd.errors import InvalidArgumentError


def load(
    given: Sequence[str], profiles: Sequence[str], *, interpolate: bool = True
) -> compose.Loaded:
    """Do what `load_with_files` does, but return only the loaded stack."""
    loaded, _files = load_with_files(given, profiles, interpolate=interpolate)
    return loaded


def folder_of(given: Sequence[str]) -> Path:
    """Return the first file's folder, to which the paths in all the files are relative."""
    first = given[0].partition(",")[0]
    return Path.cwd() if first == STDIN else Path(first).absolute().parent


def find_pin(given: Sequence[str], loaded: compose.Loaded, files: Sequence[Json]) -> Pin | None:
    """Return the pin of the loaded files: the swarms that their `x-swarmd-swarm` names, if any.

    Only the files named by `-c` count, not the files that they include.
    """
    names = _split_names(given)
    texts = {file["Name"]: file["Text"] for file in files if file["Name"] in names}
    return read_pin(texts, loaded.environment)


def _split_names(given: Sequence[str]) -> list[str]:
    return [name for listed in given for name in listed.split(",")]


def load_with_files(
    given: Sequence[str], profiles: Sequence[str], *, interpolate: bool = True
) -> tuple[compose.Loaded, list[Json]]:
    """Load the files with `load_files`.  Each value of `-c` may be a comma-separated list.

    Raises:
        InvalidArgumentError: none is named, or one is wrong.
        OSError: one cannot be read.
    """
    names = _split_names(given)
    if not names:
        raise InvalidArgumentError("Specify a Compose file (with --compose-file)")
    return load_files(
        names,
        profiles,
        variables=os.environ,
        folder=folder_of(given),
        read_text=lambda name: yaml_text(name) if name in names else text(name),
        interpolate=interpolate,
    )
