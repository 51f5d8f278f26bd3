"""Repairs YAML that was damaged by pasting from a web page, chat or editor.

    no-break and other odd spaces where YAML wants a space        read as spaces
    tabs, if no line is indented with spaces                      read as two spaces each
    the fence of a code block in Markdown (three backquotes)      left out
    typographic quotes                                            kept as text, with a warning

Only the file's structure is changed: its indentation, and the spaces around `-` and `:`.
Values, and the text of blocks (`|`, `>`), stay as they are.
"""

import re
from dataclasses import dataclass, field

from swarmd.compose.notes import Severity

_SPACES = "\u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u3000"
_WIDTHLESS = "\u200b\u2060\ufeff"
_ODD_SPACES = frozenset(_SPACES + _WIDTHLESS)
_TO_SPACES = str.maketrans({**dict.fromkeys(_SPACES, " "), **dict.fromkeys(_WIDTHLESS, "")})
_QUOTES = "\u201c\u201d\u201e\u2018\u2019"

_BLANKS = f" \t{_SPACES}{_WIDTHLESS}"
_BLANK = f"[{_BLANKS}]"
_SUSPICIOUS = re.compile(f"[{_SPACES}{_WIDTHLESS}{_QUOTES}]|^ *\t|^```", re.MULTILINE)
# The other patterns are compiled on first use, because most files are not suspicious.
_FENCE = r"```\w*\s*"
_INDENT = f"{_BLANK}*"
#: Matches what precedes a value: any dashes, and a key with its colon.
_BEFORE_VALUE = rf"""((?:-{_BLANK}+)*)((?:"[^"]*"|'[^']*'|[^\s"'#:]+):(?={_BLANK}|$))?{_BLANK}*"""
_BLOCK_HEADER = rf"(?:[&!]\S+{_BLANK}+)*[|>][-+0-9]{{0,2}}{_BLANK}*(?:#.*)?$"
_QUOTED = rf"\[?{_BLANK}*[{_QUOTES}].*[{_QUOTES}]{_BLANK}*\]?{_BLANK}*(?:#.*)?$"

_ODD_SPACE_NOTE = (
    "this line has a no-break space, as text from a web page does; it is read as a space"
)
_TAB_NOTE = "this line is indented with tabs, which YAML does not allow; each is read as two spaces"
_FENCE_NOTE = "this line is a Markdown code fence; it is ignored"
_QUOTES_NOTE = (
    "this line has typographic quotes, which YAML reads as ordinary characters; to quote a "
    'string, write "'
)
_MIXED_INDENT_NOTE = (
    "this line is indented with a tab, others with spaces; use spaces in all of them"
)


@dataclass(slots=True)
class Mended:
    """The repaired text, and notes on what was found in it.  Lines are counted from 1."""

    text: str
    #: The severity and text of a note, by line.  Each kind of problem is noted only once.
    notes: dict[int, tuple[Severity, str]] = field(default_factory=dict)
    #: For some lines, the probable cause of any error on that line.
    causes: dict[int, str] = field(default_factory=dict)


def mended(text: str) -> Mended:
    """Repair characters that would break the text's YAML structure."""
    result = Mended(text.removeprefix("\ufeff"))  # editors on Windows begin a file with this mark
    if _SUSPICIOUS.search(result.text):
        _Mender(result).mend()
    return result


@dataclass(slots=True)
class _Block:
    """A block scalar, which is the text below a `|` or `>`."""

    #: The column of the block's key or dash.  The block's text is indented further.
    column: int
    #: The number of characters by which the block's first line is indented.
    indent: int = 0


class _Mender:
    """Repairs one file, line by line."""

    def __init__(self, result: Mended) -> None:
        self._result = result
        self._block: _Block | None = None
        self._tabbed_lines: list[int] = []
        self._has_space_indent = False

    def mend(self) -> None:
        """Repair the text, and record the result and the notes in the `Mended`."""
        written = self._result.text.split("\n")
        lines = [self._mend_line(number, line) for number, line in enumerate(written, 1)]
        if self._tabbed_lines and self._has_space_indent:
            # The width of a tab is unknown, so lines with tabs are left as they were written.
            for number in self._tabbed_lines:
                lines[number - 1] = written[number - 1]
                self._result.causes[number] = _MIXED_INDENT_NOTE
        elif self._tabbed_lines:
            self._note(self._tabbed_lines[0], Severity.CORRECTED, _TAB_NOTE)
        self._result.text = "\n".join(lines)

    def _mend_line(self, number: int, line: str) -> str:
        indent = _match_prefix(_INDENT, line)
        if indent == line:
            return (
                _to_plain_spaces(line) if line.startswith("\t") or _ODD_SPACES & set(line) else line
            )
        if self._block and len(_to_plain_spaces(indent)) > self._block.column:
            return self._mend_block_line(number, line, indent)
        self._block = None
        if re.fullmatch(_FENCE, line):
            self._note(number, Severity.CORRECTED, _FENCE_NOTE)
            return ""
        return self._mend_structure_line(number, line, indent)

    def _mend_block_line(self, number: int, line: str, indent: str) -> str:
        assert self._block is not None
        self._block.indent = self._block.indent or len(indent)
        structure = indent[: self._block.indent]
        text = line[self._block.indent :]
        if _ODD_SPACES & set(structure):
            # The spaces that follow the block's indentation were damaged in the same way.
            text = line[len(structure) : len(indent)].translate(_TO_SPACES) + line[len(indent) :]
        return self._mend_indent(number, structure) + text

    def _mend_structure_line(self, number: int, line: str, indent: str) -> str:
        before = re.match(_BEFORE_VALUE, line[len(indent) :])
        assert before is not None  # it matches the empty text
        value = line[len(indent) + before.end() :]
        if value.startswith("#"):
            return _to_plain_spaces(indent) + line[len(indent) :]
        if re.match(_BLOCK_HEADER, value):
            dashes, key = before.groups()
            if not key:  # the block belongs to the last dash, so its column is that of the dash
                dashes = dashes.rstrip()[:-1]
            self._block = _Block(len(_to_plain_spaces(indent + dashes)))
        if set(_QUOTES) & set(line):
            self._result.causes[number] = _QUOTES_NOTE
        if re.match(_QUOTED, value):
            self._note(number, Severity.DOUBTFUL, _QUOTES_NOTE)
        trailing_blanks = value[len(value.rstrip(_BLANKS)) :]
        if _ODD_SPACES & set(before[0] + trailing_blanks):
            self._note(number, Severity.CORRECTED, _ODD_SPACE_NOTE)
            value = value.removesuffix(trailing_blanks)
        return self._mend_indent(number, indent) + before[0].translate(_TO_SPACES) + value

    def _mend_indent(self, number: int, indent: str) -> str:
        if _ODD_SPACES & set(indent):
            self._note(number, Severity.CORRECTED, _ODD_SPACE_NOTE)
        if "\t" in indent:
            self._tabbed_lines.append(number)
        elif _to_plain_spaces(indent):
            self._has_space_indent = True
        return _to_plain_spaces(indent)

    def _note(self, number: int, severity: Severity, text: str) -> None:
        if (severity, text) not in self._result.notes.values():
            self._result.notes.setdefault(number, (severity, text))


def _to_plain_spaces(indent: str) -> str:
    return indent.translate(_TO_SPACES).replace("\t", "  ")


def _match_prefix(pattern: str, text: str) -> str:
    match = re.match(pattern, text)
    return match[0] if match else ""
