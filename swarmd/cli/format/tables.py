"""Formats tables, sizes and ages, and sorts names in natural order.  Pure.

The output matches the docker CLI's exactly, because scripts parse it.  Tables follow Go's
tabwriter, with cells of at least ten columns and three spaces between them.
"""

import json
import re
import unicodedata
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from swarmd.lib.printable import in_json
from swarmd.model.names import built_parts, familiar_image, short_image

#: What the API says of one object.
Json = dict[str, Any]

_SHORT_ID = 12
_CELL_WIDTH = 10
_CELL_GAP = 3
_NUMBER_OR_CHAR = re.compile(r"\d+|\D")


def table(rows: Sequence[Sequence[str]]) -> str:
    """Align the rows in columns.  As in Go's tabwriter, a row's last cell is not padded."""
    widths: dict[int, int] = {}
    for row in rows:
        for column, cell in enumerate(row[:-1]):
            padded_width = max(display_width(cell) + _CELL_GAP, _CELL_WIDTH)
            widths[column] = max(widths.get(column, 0), padded_width)
    lines = []
    for row in rows:
        padded_cells = [
            cell + " " * (widths[column] - display_width(cell))
            for column, cell in enumerate(row[:-1])
        ]
        last_cell = row[-1] if row else ""
        lines.append("".join(padded_cells) + last_cell + "\n")
    return "".join(lines)


def display_width(text: str) -> int:
    """Return the text's width on a terminal, where wide East Asian characters take two columns."""
    if text.isascii():
        return len(text)
    return sum(2 if unicodedata.east_asian_width(char) in "WF" else 1 for char in text)


def short_id(object_id: str) -> str:
    """Return the first twelve characters of an id, without a digest's algorithm."""
    return object_id.rpartition(":")[2][:_SHORT_ID]


def ellipsis(text: str, width: int) -> str:
    """Cut `text` to `width` columns, and end it with "…" if anything was cut."""
    if display_width(text) <= width:
        return text
    prefix = ""
    prefix_width = 0
    for char in text:
        prefix_width += display_width(char)
        if prefix_width > width - 1:
            break
        prefix += char
    return prefix + "…"


def capitalized(text: str) -> str:
    """Capitalize the text, but put a single letter in lower case, as docker's PrettyPrint does."""
    return text.lower() if len(text) == 1 else text[:1].upper() + text[1:].lower()


def natural_key(text: str) -> list[tuple[int, int, int]]:
    """A sort key under which web.2 comes before web.10.

    Digits sort where "0" does among other characters; of two equal numbers the shorter comes first.
    """
    return [
        (ord("0"), int(chunk), len(chunk)) if chunk.isdecimal() else (ord(chunk), 0, 0)
        for chunk in _NUMBER_OR_CHAR.findall(text)
    ]


def human_duration(seconds: float) -> str:
    """An approximate duration in English: "5 seconds", "About a minute", "3 weeks".

    Source: go-units HumanDuration, its irregular limits included.
    """
    whole = int(seconds)
    minutes = int(seconds / 60)
    hours = int(seconds / 3600 + 0.5)
    steps = (
        (whole < 1, "Less than a second"),
        (whole == 1, "1 second"),
        (whole < 60, f"{whole} seconds"),
        (minutes == 1, "About a minute"),
        (minutes < 60, f"{minutes} minutes"),
        (hours == 1, "About an hour"),
        (hours < 48, f"{hours} hours"),
        (hours < 24 * 7 * 2, f"{hours // 24} days"),
        (hours < 24 * 30 * 2, f"{hours // 24 // 7} weeks"),
        (hours < 24 * 365 * 2, f"{hours // 24 // 30} months"),
    )
    for applies, words in steps:
        if applies:
            return words
    return f"{int(seconds / 3600) // 24 // 365} years"


def parse_time(text: str) -> float:
    """Seconds since 1970 of the API's RFC 3339 time, whose fraction may have nine digits."""
    match = re.fullmatch(r"(.*?)(\.\d+)?(Z|[+-]\d\d:\d\d)", text)
    if match is None:
        return 0.0
    moment, fraction, zone = match.groups()
    base = datetime.fromisoformat(moment + ("+00:00" if zone == "Z" else zone))
    return base.timestamp() + float(fraction or 0)


def go_time(text: str) -> str:
    """A time as Go prints it: "2026-11-24 09:20:07.470871596 +0000 UTC"."""
    moment, _, fraction = text.removesuffix("Z").partition(".")
    fraction = fraction.rstrip("0")
    return moment.replace("T", " ") + (f".{fraction}" if fraction else "") + " +0000 UTC"


def age(text: str, now: float) -> str:
    """Say how long before `now` (seconds since 1970) the API's time was: "5 seconds ago"."""
    return human_duration(now - parse_time(text)) + " ago"


def utc_now() -> float:
    """Return the current time in seconds since 1970."""
    return datetime.now(UTC).timestamp()  # noqa: TID251 - a short-lived command needs no clock port


def image_name(image: str) -> str:
    """The image's short name.  A digest after a tag is dropped."""
    if built_parts(image):
        return short_image(image)
    image = familiar_image(image)
    name, _, digest = image.partition("@")
    is_tagged = ":" in name.rpartition("/")[2]
    return image if digest and not is_tagged else name


def json_text(value: object, *, indent: int | None = None) -> str:
    """JSON as Go's encoder writes it: no blanks, and <, > and & as escapes."""
    separators = (",", ": ") if indent else (",", ":")
    text = json.dumps(value, indent=indent, separators=separators, ensure_ascii=False)
    for char in "<>&":
        text = text.replace(char, f"\\u{ord(char):04x}")
    return in_json(text)
