"""Matches the regular expressions of constraints without backtracking.

Workers choose their own hostnames and engine labels.  With `re`, a long one would stall the leader
even for `.*-.*-.*x`.  So a pattern is split into steps, and each step advances a set of positions
in the text.  The set is an integer whose bit N says that the steps so far can match the first N
characters.  Character classes are parsed here too, because `re` takes milliseconds to compile a
wide one.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from itertools import accumulate
from typing import NamedTuple

from swarmd.errors import InvalidArgumentError

#: A longer pattern is refused, and a longer text matches no pattern.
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
_CATEGORIES = frozenset((r"\d", r"\D", r"\s", r"\S", r"\w", r"\W"))
#: Escapes of one character that mean the same in Python's strings.
_CODED_ESCAPE = re.compile(r"\\(?:[abfnrtv]|x..|u.{4}|U.{8}|N\{[^}]*\}|[0-3][0-7]{2}|[0-7]{1,2})")
_ONE_CHARACTER = rf"\\[0-7]{{3}}|{_CODED_ESCAPE.pattern}|\\.|."
#: One member of a class: a character, a category or a range.
_MEMBER = re.compile(rf"({_ONE_CHARACTER})(?:-({_ONE_CHARACTER}))?", re.DOTALL)


class _Step(NamedTuple):
    """One atom of a pattern, and how often it may repeat."""

    #: a character, a class, an anchor, a parenthesis or `|`
    atom: str
    least: int
    most: int


@lru_cache(maxsize=256)
def parse_pattern(pattern: str) -> tuple[_Step, ...]:
    """Split a regular expression into steps.  Raises InvalidArgumentError."""
    if len(pattern) > MAX_LENGTH:
        raise InvalidArgumentError(
            f"a regular expression has at most {MAX_LENGTH} characters: label the nodes instead"
        )
    try:
        re.compile(_STEP.sub(_simplify_step, pattern))
    except (re.error, ValueError, OverflowError, RecursionError) as error:
        raise InvalidArgumentError(f"regular expression '{pattern}' is invalid: {error}") from error
    steps = []
    for match in _STEP.finditer(pattern):
        if _UNSUPPORTED.match(match[0]):
            raise InvalidArgumentError(
                f"regular expression '{pattern}' could be too slow at '{match[0]}': use no "
                "repeated group, (?…), backreference or possessive repeat"
            )
        # Write each repeat as `{N}` or `{LEAST,MOST}`, where either bound may be empty.
        braced = _REPEATS.get(match["repeat"], match["repeat"])
        bounds = braced.strip("{}").split(",")
        least = int(bounds[0] or 0)
        most = int(bounds[-1] or MAX_LENGTH)
        steps.append(_Step(match["atom"], least, most))
    return tuple(steps)


def _simplify_step(step: re.Match[str]) -> str:
    """Return a stand-in of the same length that is cheap to compile, to check the syntax.

    Raises ValueError for an invalid class.
    """
    atom = step["atom"]
    if atom == "[":
        raise ValueError(f"unterminated character set at position {step.start()}")
    if atom.isascii() and not atom.startswith(("[", r"\u")):
        return step[0]
    _parse_class(atom)  # raises for an invalid class
    return "x" * len(atom) + step[0][len(atom) :]


def is_like(pattern: str, text: str) -> bool:
    """Whether the whole text matches, ignoring case."""
    return len(text) <= MAX_LENGTH and _matches(pattern, text)


@lru_cache(maxsize=16_384)
def _matches(pattern: str, text: str) -> bool:
    # All three are sets of positions in the text.
    start = 1  # where the current group starts
    ends = 0  # where its earlier alternatives end
    reached = 1  # where the current alternative has got to
    enclosing_groups: list[tuple[int, int]] = []  # `start` and `ends` of the enclosing groups
    positions = _positions(text)
    for step in parse_pattern(pattern):
        if step.atom in ("(", "(?:"):
            enclosing_groups.append((start, ends))
            start = reached
            ends = 0
        elif step.atom == "|":
            ends = ends | reached
            reached = start
        elif step.atom == ")":
            reached |= ends
            if not step.least:  # the group is optional, so it may also match nothing
                reached |= start
            start, ends = enclosing_groups.pop()
        elif reached:
            reached = _advance(reached, step, positions.of(step.atom), len(text))
    end_of_text = 1 << len(text)
    return bool((ends | reached) & end_of_text)


def _advance(reached: int, step: _Step, fits: int, length: int) -> int:
    """Return the positions after a step.  `fits` has the positions at which its atom matches."""
    if step.atom in _ANCHORS:
        return reached & fits
    if not reached & fits:
        return 0 if step.least else reached
    reached = _advance_exactly(reached, fits, step.least)
    if step.most >= length:
        # The repeat is unlimited.  Adding a reached bit to a run of fitting bits carries through
        # the rest of that run, and into the bit after it.  The XOR picks out the bits that this has
        # flipped, which are the positions that further repeats reach.
        carried = (reached & fits) + fits
        return reached | (carried ^ fits)
    # Sums of 1, 2, 4, … and the remainder give every number of optional repeats.
    remaining = step.most - step.least
    count = 1
    while remaining > 0:
        reached |= _advance_exactly(reached, fits, min(count, remaining))
        remaining -= count
        count *= 2
    return reached


def _advance_exactly(reached: int, fits: int, count: int) -> int:
    """Return the positions after exactly `count` characters that fit.

    This advances by 1, 2, 4, … characters, according to the bits of `count`.  In each round, `fits`
    has the positions from which `width` characters in a row fit.
    """
    width = 1
    while count and reached:
        if count & 1:
            reached = (reached & fits) << width
        fits &= fits >> width
        count = count >> 1
        width = width * 2
        if count and not fits:
            return 0
    return reached


class _CharacterClass(NamedTuple):
    is_negated: bool
    categories: set[str]
    #: the first and the last code point of each range
    ranges: set[tuple[int, int]]


@lru_cache(maxsize=4096)
def _parse_class(atom: str) -> _CharacterClass:
    """Parse a single character or a class.  Raises ValueError."""
    atom = "[^\n]" if atom == "." else atom
    parsed = _CharacterClass(atom.startswith("[^"), set(), set())
    members_start = 2 if parsed.is_negated else 1
    inside = atom[members_start:-1] if atom.startswith("[") else atom
    for first, last in _MEMBER.findall(inside):
        if first in _CATEGORIES and not last:
            parsed.categories.add(first)
        elif (low := _parse_code_point(first)) <= (high := _parse_code_point(last or first)):
            parsed.ranges.add((low, high))
        else:
            raise ValueError(f"bad character range {first}-{last}")
    return parsed


def _parse_code_point(character: str) -> int:
    """Return the code point of a character that may be escaped.  Raises ValueError."""
    if len(character) == 1:
        return ord(character)
    escaped = character[1]
    if not (escaped.isascii() and escaped.isalnum()):
        return ord(character[-1])  # such as `\.`, which stands for the character itself
    if _CODED_ESCAPE.fullmatch(character):
        with suppress(UnicodeError):
            return ord(character.encode().decode("unicode_escape"))
    raise ValueError(f"bad escape {character}")


class _Positions:
    """The positions at which atoms match in one text, ignoring case."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._positions_by_atom: dict[str, int] = {}
        #: (codes, sums) for the text as it is, in lower case and in upper case.  `codes` are its
        #: code points, sorted.  `sums[N]` is the set of the positions of the first N of them, so
        #: the difference of two sums gives the positions of a whole range of characters
        self._cases = []
        for case in (text, _convert_case(text, str.lower), _convert_case(text, str.upper)):
            order = sorted(range(len(case)), key=case.__getitem__)
            sums = list(accumulate((1 << at for at in order), initial=0))
            self._cases.append(([ord(case[at]) for at in order], sums))

    def of(self, atom: str) -> int:
        """Return the positions of an anchor, or of the characters that an atom matches."""
        if atom not in self._positions_by_atom:
            is_simple = atom in _ANCHORS or atom in _CATEGORIES
            self._positions_by_atom[atom] = (
                self._search(atom) if is_simple else self._match_class(atom)
            )
        return self._positions_by_atom[atom]

    def _search(self, atom: str) -> int:
        return sum(1 << match.start() for match in re.finditer(atom, self._text))

    def _match_class(self, atom: str) -> int:
        members = _parse_class(atom)
        fits = 0
        for category in members.categories:
            fits |= self.of(category)
        for first, last in members.ranges:
            for codes, sums in self._cases:
                fits |= sums[bisect_right(codes, last)] - sums[bisect_left(codes, first)]
        if members.is_negated:
            all_positions = (1 << len(self._text)) - 1
            return fits ^ all_positions
        return fits


#: The cache is small, because a spec's terms ask about the same few values of a node in a row.
_positions = lru_cache(maxsize=8)(_Positions)


def _convert_case(text: str, convert: Callable[[str], str]) -> str:
    """Convert the text's case without changing its length, so `ß` stays as it is."""
    if text.isascii():
        return convert(text)
    return "".join(other if len(other := convert(letter)) == 1 else letter for letter in text)
