"""Versions of Docker's API, as negotiated between clients, swarmd and the engine."""

from typing import NamedTuple


class ApiVersion(NamedTuple):
    """Compares as a pair of numbers: 1.9 is older than 1.41."""

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


#: Docker 20.10.
OLDEST_API = ApiVersion(1, 41)
#: Docker 28.3 to 28.5: the newest in which swarmd asks an engine, or a client that names none.
NEWEST_API = ApiVersion(1, 51)
#: Docker 29.7: the newest that clients are offered.
NEWEST_OFFERED_API = ApiVersion(1, 55)


#: Characters.  Longer numbers would not fit into a forwarded request, or even into `int`.
_TOO_LONG = 16


def parse_version(text: str) -> ApiVersion | None:
    """Parse a version such as "1.43"; None if the text is invalid."""
    major, _, minor = text.partition(".")
    is_version = (
        len(text) < _TOO_LONG and text.isascii() and major.isdecimal() and minor.isdecimal()
    )
    return ApiVersion(int(major), int(minor)) if is_version else None
