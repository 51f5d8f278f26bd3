"""Parses requests as dockerd's HTTP API does, with the same error messages.

Source: moby api/server/httputils/httputils.go, api/types/filters/parse.go.
"""

import re
from collections.abc import Callable, Collection, Mapping

import msgspec

from swarmd.api.message import Request
from swarmd.errors import BadRequestError
from swarmd.lib.decoding import UNREADABLE
from swarmd.ports import Timestamp
from swarmd.wire.times import parse_rfc3339

#: The values of each filter, in the order given.  One value of a key must match, except for labels,
#: which must all match.
Filters = Mapping[str, tuple[str, ...]]

_UINT64_END = 2**64
_UINT64_DIGITS = 20
_UNIX_TIME = re.compile(r"(-?\d{1,12})(?:\.(\d{1,9}))?", re.ASCII)
_MAX_TIMESTAMP = (1 << 63) - 1


def read_json[T](request: Request, decode: Callable[[bytes], T], absent: T) -> T:
    """Decode the JSON body.  Return `absent` if it is empty, which Docker reads as zero values.

    `decode` raises msgspec.DecodeError (or a subclass) for a body that it cannot read.
    """
    body = request.body.strip()
    if not body:
        return absent
    _check_content_type(request.header("Content-Type"))
    try:
        return decode(body)
    except UNREADABLE as error:
        if "trailing characters" in str(error):
            raise BadRequestError("unexpected content after JSON") from error
        raise BadRequestError(f"invalid JSON: {error}") from error


def _check_content_type(header: str) -> None:
    """Docker reads a body only if it is said to be JSON; parameters are ignored."""
    media_type = header.partition(";")[0].strip().lower()
    if media_type == "application/json":
        return
    if media_type and not all(media_type.split("/")):
        raise BadRequestError(f"malformed Content-Type header ({header})")
    message = f"unsupported Content-Type header ({header}): must be 'application/json'"
    raise BadRequestError(message)


def read_filters(request: Request, known: Collection[str]) -> Filters:
    """Parse the query's `filters`.  Raises BadRequestError if malformed or not in `known`."""
    filters = parse_filters(request.query.get("filters", ""))
    for key in filters:
        if key not in known:
            raise BadRequestError(f"invalid filter '{key}'")
    return filters


def parse_filters(text: str) -> Filters:
    """Parse `{"key":["v"]}` or the older `{"key":{"v":true}}`.  An empty text has no filters."""
    if not text:
        return {}
    try:
        decoded = msgspec.json.decode(text, type=dict[str, list[str] | dict[str, bool] | None])
    except UNREADABLE as error:
        raise BadRequestError("invalid filter") from error
    return {key: tuple(dict.fromkeys(values or ())) for key, values in decoded.items()}


def filters_text(filters: Filters) -> str:
    """Encode filters for a query, in the form that every engine accepts."""
    return msgspec.json.encode(filters).decode()


def read_object_version(request: Request, kind: str) -> int:
    """Parse an update's `version`: the object's index when the client read it.

    Raises BadRequestError with the message of Go's strconv, which clients display.
    """
    text = request.query.get("version", "")
    if text.isascii() and text.isdecimal():
        if len(text.lstrip("0")) <= _UINT64_DIGITS and int(text) < _UINT64_END:
            return int(text)
        reason = "value out of range"
    else:
        reason = "invalid syntax"
    raise BadRequestError(
        f"invalid {kind} version '{text}': strconv.ParseUint: parsing \"{text}\": {reason}"
    )


def read_number(request: Request, key: str) -> int | None:
    """Parse a positive query parameter, or return None if it is absent.  Raises BadRequestError."""
    text = request.query.get(key, "")
    if text and not re.fullmatch(r"[1-9][0-9]{0,17}", text):
        raise BadRequestError(f"invalid {key} {text}: use a positive whole number")
    return int(text) if text else None


def read_time(request: Request, key: str) -> Timestamp | None:
    """Parse a time in the query, or return None if it is absent.  Raises BadRequestError."""
    text = request.query.get(key, "")
    if not text:
        return None
    unix = _UNIX_TIME.fullmatch(text)
    try:
        if unix:
            seconds, fraction = unix.groups(default="")
            at = int(seconds + fraction.ljust(9, "0"))
        else:
            at = parse_rfc3339(text)
    except ValueError as error:
        raise BadRequestError(f"invalid {key} {text}: use Unix seconds or RFC 3339") from error
    return min(max(at, 0), _MAX_TIMESTAMP)
