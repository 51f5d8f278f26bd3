"""Versions of Docker's API, as negotiated between clients, swarmd and the engine."""

from typing import NamedTuple


class ApiVersion(NamedTuple):
    """An API version, which compares as a pair of numbers: 1.9 is older than 1.41."""

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


#: The oldest supported version, that of Docker 20.10.
OLDEST_API = ApiVersion(1, 41)
#: The newest version that swarmd uses with an engine, and assumes for a client that names none.  It
#: is that of Docker 28.3 to 28.5.
NEWEST_API = ApiVersion(1, 51)
#: The newest version that clients are offered, that of Docker 29.10.
NEWEST_OFFERED_API = ApiVersion(1, 57)


#: A version must be shorter than this.  Longer numbers would not fit into a forwarded request, or
#: even into `int`.
_VERSION_LENGTH_LIMIT = 16


def parse_version(text: str) -> ApiVersion | None:
    """Parse a version such as "1.43".  Return None if the text is invalid."""
    major, _, minor = text.partition(".")
    is_version = (
        len(text) < _VERSION_LENGTH_LIMIT
        and text.isascii()
        and major.isdecimal()
        and minor.isdecimal()
    )
    return ApiVersion(int(major), int(minor)) if is_version else None
