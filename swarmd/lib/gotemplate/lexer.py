"""Splits a template's source into tokens: plain text, and what stands between `{{` and `}}`."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

_BLANKS = " \t\r\n"
_SPACE = re.compile(r"[ \t\r\n]*")
_TOKEN = re.compile(
    r"""
      (?P<string>"(?:[^"\\\n]++|\\[^\n])*+")
    | (?P<raw>`[^`]*`)
    | (?P<char>'(?:[^'\\\n]++|\\[^\n])*+')
    | (?P<number>[+-]?(?:\d|\.\d)(?:[eEpP][+-]|[\w.])*|[+-])
    | (?P<field>\.[^\W\d]\w*)
    | (?P<dot>\.)
    | (?P<variable>\$\w*)
    | (?P<word>\w+)
    | (?P<mark>:=|[=|,()])
    """,
    re.VERBOSE,
)
_COMMENT = re.compile(r"[ \t\r\n]*/\*")
_COMMENT_END = re.compile(r"[ \t\r\n]*\}\}|[ \t\r\n]+(-)\}\}")
#: What may follow a name without a blank.
_AFTER_NAME = re.compile(r"[ \t\r\n.,|:)(}]|$")
_UNCLOSED = {
    '"': "unterminated quoted string",
    "`": "unterminated raw quoted string",
    "'": "unterminated character constant",
    ":": "expected :=",
}

KEYWORDS = frozenset(
    ("block", "break", "continue", "define", "else", "end", "if", "range", "template", "with")
)


@dataclass(frozen=True, slots=True)
class Token:
    """A piece of a template.

    Attributes:
        kind: "text", "open" or "close" (the braces), "end" (of the source), "error", "keyword", or
            a group of `_TOKEN`.  For punctuation or a stray character, it is that text itself.
        text: the text in the source; for an error, the message.
        at: the offset at which it starts.
        is_apart: whether white space precedes it.
    """

    kind: str
    text: str
    at: int
    is_apart: bool = False

    def __str__(self) -> str:
        """Return the token as Go names it in an error message."""
        if self.kind == "end":
            return "EOF"
        if self.kind == "keyword":
            return f"<{self.text}>"
        text = self.text if len(self.text) <= 10 else self.text[:10]
        escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
        return f'"{escaped}"' + ("..." if len(self.text) > 10 else "")


def tokens(source: str) -> Iterator[Token]:
    """Yield all tokens.  The last one is an `end` or an `error`."""
    at = 0
    trims_next_text = False
    while True:
        start = source.find("{{", at)
        text = source[at:] if start < 0 else source[at:start]
        text = text.lstrip(_BLANKS) if trims_next_text else text
        if start < 0:
            if text:
                yield Token("text", text, at)
            yield Token("end", "", len(source))
            return
        action_start = start + 2
        if source[action_start : action_start + 1] == "-" and source[
            action_start + 1 : action_start + 2
        ] in tuple(_BLANKS):
            text = text.rstrip(_BLANKS)
            action_start = action_start + 1
        if text:
            yield Token("text", text, at)
        if comment := _COMMENT.match(source, action_start):
            end = source.find("*/", comment.end())
            comment_end = _COMMENT_END.match(source, end + 2) if end >= 0 else None
            if comment_end is None:
                problem = (
                    "comment ends before closing delimiter" if end >= 0 else "unclosed comment"
                )
                yield Token("error", problem, start)
                return
            at = comment_end.end()
            trims_next_text = comment_end[1] is not None
            continue
        yield Token("open", "{{", start)
        last = Token("open", "{{", start)
        for last in _scan_action(source, action_start):
            yield last
        if last.kind != "close":
            return
        at = last.at + len(last.text)
        trims_next_text = last.text != "}}"


def _scan_action(source: str, at: int) -> Iterator[Token]:
    """Yield the tokens up to and including the closing braces, or up to an error."""
    depth = 0
    while True:
        blanks = _SPACE.match(source, at)
        start = blanks.end() if blanks else at
        is_apart = start > at
        closing = "-}}" if is_apart and source.startswith("-}}", start) else "}}"
        if source.startswith(closing, start):
            yield _scan_closing(closing, start, depth, is_apart=is_apart)
            return
        token = _scan_token(source, start, is_apart=is_apart)
        depth += {"(": 1, ")": -1}.get(token.kind, 0)
        if depth < 0:
            token = Token("error", "unexpected right paren", start)
        yield token
        if token.kind == "error":
            return
        at = start + len(token.text)


def _scan_closing(braces: str, at: int, depth: int, *, is_apart: bool) -> Token:
    if depth:
        return Token("error", "unclosed left paren", at)
    return Token("close", braces, at, is_apart)


def _scan_token(source: str, at: int, *, is_apart: bool) -> Token:
    match = _TOKEN.match(source, at)
    if match is None or match.lastgroup is None:
        return _scan_stray(source, at, is_apart=is_apart)
    kind = match.lastgroup
    text = match[0]
    if kind == "mark":
        return Token(text, text, at, is_apart)
    is_name = kind in ("word", "field", "variable")
    if is_name and not _AFTER_NAME.match(source, match.end()):
        return Token("error", f"bad character {code_point(source[match.end()])}", at)
    if text in KEYWORDS:
        kind = "keyword"
    return Token(kind, text, at, is_apart)


def _scan_stray(source: str, at: int, *, is_apart: bool) -> Token:
    """Return the token or the error for a position at which `_TOKEN` does not match."""
    if at == len(source):
        return Token("error", "unclosed action", at)
    char = source[at]
    if char in _UNCLOSED:
        return Token("error", _UNCLOSED[char], at)
    if char.isascii() and char.isprintable():
        return Token(char, char, at, is_apart)
    return Token("error", f"unrecognized character in action: {code_point(char)}", at)


def code_point(char: str) -> str:
    """Return the character as Go's %#U prints it."""
    return f"U+{ord(char):04X}" + (f" '{char}'" if char.isprintable() else "")
