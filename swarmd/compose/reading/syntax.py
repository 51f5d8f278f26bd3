"""Explains YAML syntax errors: the parser's message and a suggested fix.

The parser reports where it gave up, which is often a line after the mistake, and speaks of tokens.
"""

import re

import yaml

_CONFLICT_MARKER = re.compile(r"^(?:<{7}|>{7}) ", re.MULTILINE)
_KEY = re.compile(r":(?:\s|$)")

_QUOTE_HINT = "a string with `: ` in it needs quotes"
_OVERINDENTED_HINT = "it is indented further than the line above, which has a value of its own"
_MISALIGNED_HINT = "its indentation matches no line above, or text follows a closing quote"
_CONFLICT_HINT = "the file has git merge conflict markers: choose one of the two versions"


def explained(text: str, error: yaml.MarkedYAMLError) -> tuple[int, str]:
    """Return the line of a YAML error, counted from 1, and its message with a hint."""
    mark = error.problem_mark or error.context_mark
    line, column = (mark.line, mark.column) if mark else (0, 0)
    problem = str(error.problem or error.context or "")
    if isinstance(error, yaml.composer.ComposerError) and error.context:
        problem = f"{error.context}, {problem}"
    if error.context == "while scanning a quoted scalar" and "end of stream" in problem:
        line = error.context_mark.line if error.context_mark else line
        return line + 1, f"{problem}; the quote that begins here is not closed"
    if conflict := _CONFLICT_MARKER.search(text):
        return text.count("\n", 0, conflict.start()) + 1, f"{problem}; {_CONFLICT_HINT}"
    advice = _choose_hint(problem, text.split("\n"), line, column)
    return line + 1, f"{problem}; {advice}" if advice else problem


def _choose_hint(problem: str, lines: list[str], line: int, column: int) -> str:
    written = lines[line] if line < len(lines) else ""
    if problem.startswith("mapping values are not allowed"):
        return _explain_extra_colon(lines[:line], written)
    if problem.startswith(("did not find expected key", "did not find expected '-'")):
        return _MISALIGNED_HINT
    if problem.startswith("did not find expected ','"):
        return "a bracket above it is not closed"
    if problem.startswith("found unknown escape"):
        return "a backslash within \" begins an escape: quote with ' instead"
    if problem.startswith("did not find expected alphabetic"):
        column = max(written.rfind(sign, 0, column + 1) for sign in "*&")
    elif not problem.startswith("found character that cannot start"):
        return ""
    sign = written[column : column + 1]
    return f"a string that begins with {sign} needs quotes" if sign.strip() else ""


def _explain_extra_colon(above: list[str], written: str) -> str:
    if len(_KEY.findall(written)) > 1:
        return _QUOTE_HINT
    previous_line = next((line.strip() for line in reversed(above) if line.strip()), "")
    if previous_line and not _KEY.search(previous_line):
        return "the line above lacks a colon with a space after it"
    return _OVERINDENTED_HINT
