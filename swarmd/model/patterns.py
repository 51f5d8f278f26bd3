"""Matches the regular expressions of constraints without backtracking.

Workers choose their own hostnames and engine labels.  With `re`, a long one would stall the leader
even for `.*-.*-.*x`.  Here `re` matches only single characters.  Each step then advances a set of
positions in the text, held as the bits of an integer.
"""

import re
from functools import lru_cache
from typing import NamedTuple

from swarmd.errors import InvalidArgumentError

#: A longer pattern is refused, and a longer text matches none.
MAX_LENGTH = 1024

_STEP = re.compile(
    r"""(?P<atom> \(\?: | \[ \^?+ \]?+ (?:\\.|[^]\\])* \] | \\x.. | \\u.... | \\. | . )
        (?: (?P<repeat> [*+?] | \{ (?:[0-9]+|[0-9]*,[0-9]*) \} ) \?? )?""",
    re.VERBOSE | re.DOTALL,
)
#: `(?…)`, a repeated group, the `+` of a possessive repeat, a backreference, or a rare escape.
_UNSUPPORTED = re.compile(r"\(\?(?!:)|\)[*+{]|\+|\\[0-9NU]")
_REPEATS = {None: "{1}", "?": "{,1}", "*": "{,}", "+": "{1,}"}
_ANCHORS = frozenset(("^", "$", r"\A", r"\Z", r"\z", r"\b", r"\B"))


class _Step(NamedTuple):
    #: a character, a class, an anchor, a parenthesis or `|`
    atom: str
    least: int
    most: int


@lru_cache(maxsize=256)
def parse_pattern(pattern: str) -> tuple[_Step, ...]:
    """The steps of a regular expression.  Raises InvalidArgumentError."""
    if len(pattern) > MAX_LENGTH:
        raise InvalidArgumentError(
            f"a regular expression has at most {MAX_LENGTH} characters: label the nodes instead"
        )
    try:
        re.compile(pattern)
    except (re.error, OverflowError, RecursionError) as error:
        raise InvalidArgumentError(f"regular expression '{pattern}' is invalid: {error}") from error
    steps = []
    for found in _STEP.finditer(pattern):
        if _UNSUPPORTED.match(found[0]):
            raise InvalidArgumentError(
                f"regular expression '{pattern}' could be too slow at '{found[0]}': use no "
                "repeated group, (?…), backreference or possessive repeat"
            )
        bounds = _REPEATS.get(found["repeat"], found["repeat"])[1:-1].split(",")
        steps.append(_Step(found["atom"], int(bounds[0] or 0), int(bounds[-1] or MAX_LENGTH)))
    return tuple(steps)


def is_like(pattern: str, text: str) -> bool:
    """Whether the whole text matches, ignoring case."""
    return len(text) <= MAX_LENGTH and _matches(pattern, text)


@lru_cache(maxsize=16_384)
def _matches(pattern: str, text: str) -> bool:
    # Where the current group starts, where its earlier alternatives end, and where this one is.
    start, ends, reached = 1, 0, 1
    outer: list[tuple[int, int]] = []
    for step in parse_pattern(pattern):
        if step.atom in ("(", "(?:"):
            outer.append((start, ends))
            start, ends = reached, 0
        elif step.atom == "|":
            ends, reached = ends | reached, start
        elif step.atom == ")":
            reached |= ends if step.least else ends | start
            start, ends = outer.pop()
        elif reached:
            reached = _advanced(reached, step, text)
    return bool((ends | reached) >> len(text))


def _advanced(reached: int, step: _Step, text: str) -> int:
    fits = sum(1 << found.start() for found in re.finditer(step.atom, text, re.IGNORECASE))
    if step.atom in _ANCHORS:
        return reached & fits
    result = 0
    for count in range(min(step.most, len(text)) + 1):
        if count >= step.least:
            result |= reached
        reached = (reached & fits) << 1
    return result
