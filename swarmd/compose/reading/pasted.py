"""Repairs YAML that was damaged by pasting from a web page, chat or editor.

    no-break and other odd spaces where YAML wants a space        read as spaces
    tabs, if no line is indented with spaces                      read as two spaces each
    the fence of a code block in Markdown (three backquotes)      left out
    typographic quotes                                            text, with a word of warning

Only what gives a file its structure is changed: indentation, and what stands around `-` and `:`.
Values, and the text of blocks (`|`, `>`), stay as they are.
"""

import re
from dataclasses import dataclass, field

from swarmd.compose.notes import Severity

_SPACES = "\u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u3000"
_WIDTHLESS = "\u200b\u2060\ufeff"
_ODD = frozenset(_SPACES + _WIDTHLESS)
_TO_SPACES = str.maketrans({**dict.fromkeys(_SPACES, " "), **dict.fromkeys(_WIDTHLESS, "")})
_QUOTES = "\u201c\u201d\u201e\u2018\u2019"

_BLANKS = f" \t{_SPACES}{_WIDTHLESS}"
_BLANK = f"[{_BLANKS}]"
_SUSPICIOUS = re.compile(f"[{_SPACES}{_WIDTHLESS}{_QUOTES}]|^ *\t|^```", re.MULTILINE)
# The others `re` compiles at their first use: most files are not suspicious.
_FENCE = r"```\w*\s*"
_INDENT = f"{_BLANK}*"
#: Dashes, and a key with its colon: what stands before a value.
_BEFORE_VALUE = rf"""((?:-{_BLANK}+)*)((?:"[^"]*"|'[^']*'|[^\s"'#:]+):(?={_BLANK}|$))?{_BLANK}*"""
_BLOCK_HEADER = rf"(?:[&!]\S+{_BLANK}+)*[|>][-+0-9]{{0,2}}{_BLANK}*(?:#.*)?$"
_QUOTED = rf"\[?{_BLANK}*[{_QUOTES}].*[{_QUOTES}]{_BLANK}*\]?{_BLANK}*(?:#.*)?$"

_SPACED = "this line has a no-break space, as text from a web page does; it is read as a space"
_TABBED = "this line is indented with tabs, which YAML does not allow; each is read as two spaces"
_FENCED = "this line is a Markdown code fence; it is ignored"
_TYPOGRAPHIC = (
    "this line has typographic quotes, which YAML reads as ordinary characters; to quote a "
    'string, write "'
)
_MIXED = "this line is indented with a tab, others with spaces; use spaces in all of them"


@dataclass(slots=True)
class Mended:
    """The repaired text, and notes on what was found in it.  Lines are counted from 1."""

    text: str
    #: line → what people should know of it; one line for each kind of thing
    notes: dict[int, tuple[Severity, str]] = field(default_factory=dict)
    #: line → what is probably the cause if there is an error in it
    causes: dict[int, str] = field(default_factory=dict)


def mended(text: str) -> Mended:
    """Repair characters that would break the text's YAML structure."""
    found = Mended(text.removeprefix("\ufeff"))  # editors on Windows begin a file with this mark
    if _SUSPICIOUS.search(found.text):
        _Mender(found).mend()
    return found


@dataclass(slots=True)
class _Block:
    """The text below a `|` or `>`."""

    #: of its key or dash; the text is indented further
    column: int
    #: characters; as its first line has it
    indent: int = 0


class _Mender:
    """Goes through the lines of one file."""

    def __init__(self, found: Mended) -> None:
        self._found = found
        self._block: _Block | None = None
        self._tabbed: list[int] = []
        self._is_spaced = False

    def mend(self) -> None:
        """Change `found`."""
        written = self._found.text.split("\n")
        lines = [self._line(number, line) for number, line in enumerate(written, 1)]
        if self._tabbed and self._is_spaced:
            # How wide its writer's tabs were, nobody can tell.
            for number in self._tabbed:
                lines[number - 1] = written[number - 1]
                self._found.causes[number] = _MIXED
        elif self._tabbed:
            self._note(self._tabbed[0], Severity.CORRECTED, _TABBED)
        self._found.text = "\n".join(lines)

    def _line(self, number: int, line: str) -> str:
        indent = _matched(_INDENT, line)
        if indent == line:
            return _plain(line) if line.startswith("\t") or _ODD & set(line) else line
        if self._block and len(_plain(indent)) > self._block.column:
            return self._block_line(number, line, indent)
        self._block = None
        if re.fullmatch(_FENCE, line):
            self._note(number, Severity.CORRECTED, _FENCED)
            return ""
        return self._structure_line(number, line, indent)

    def _block_line(self, number: int, line: str, indent: str) -> str:
        assert self._block is not None
        self._block.indent = self._block.indent or len(indent)
        structure = indent[: self._block.indent]
        text = line[self._block.indent :]
        if _ODD & set(structure):
            # The spaces behind it went the same way.
            text = line[len(structure) : len(indent)].translate(_TO_SPACES) + line[len(indent) :]
        return self._indented(number, structure) + text

    def _structure_line(self, number: int, line: str, indent: str) -> str:
        before = re.match(_BEFORE_VALUE, line[len(indent) :])
        assert before is not None  # it matches the empty text
        value = line[len(indent) + before.end() :]
        if value.startswith("#"):
            return _plain(indent) + line[len(indent) :]
        if re.match(_BLOCK_HEADER, value):
            dashes = before[1] if before[2] else before[1].rstrip()[:-1]
            self._block = _Block(len(_plain(indent + dashes)))
        if set(_QUOTES) & set(line):
            self._found.causes[number] = _TYPOGRAPHIC
        if re.match(_QUOTED, value):
            self._note(number, Severity.DOUBTFUL, _TYPOGRAPHIC)
        end = value[len(value.rstrip(_BLANKS)) :]
        if _ODD & set(before[0] + end):
            self._note(number, Severity.CORRECTED, _SPACED)
            value = value.removesuffix(end)
        return self._indented(number, indent) + before[0].translate(_TO_SPACES) + value

    def _indented(self, number: int, indent: str) -> str:
        if _ODD & set(indent):
            self._note(number, Severity.CORRECTED, _SPACED)
        if "\t" in indent:
            self._tabbed.append(number)
        elif _plain(indent):
            self._is_spaced = True
        return _plain(indent)

    def _note(self, number: int, severity: Severity, text: str) -> None:
        if (severity, text) not in self._found.notes.values():
            self._found.notes.setdefault(number, (severity, text))


def _plain(indent: str) -> str:
    return indent.translate(_TO_SPACES).replace("\t", "  ")


def _matched(pattern: str, text: str) -> str:
    found = re.match(pattern, text)
    return found[0] if found else ""
