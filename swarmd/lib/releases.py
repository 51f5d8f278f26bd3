"""Makes the versions of Docker Engines comparable."""

import re

_NUMBERS = re.compile(r"\d{1,9}(\.\d{1,9})*", re.ASCII)


def parse_release(version: str) -> tuple[int, ...]:
    """Return the leading numbers of a version such as `20.10.24+dfsg1`, or none, as for `dev`."""
    match = _NUMBERS.match(version)
    return tuple(map(int, match[0].split("."))) if match else ()


def is_older(version: str, release: tuple[int, ...]) -> bool:
    """Whether the version is known to come before the release."""
    return () < parse_release(version) < release
