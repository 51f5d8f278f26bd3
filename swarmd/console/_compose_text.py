"""Changes one value in the text of a Compose file, and keeps its comments and layout.  Pure.

The new text is parsed again, and accepted only if no other value has changed.  So a YAML anchor or
merge never spreads the change to another service.
"""

import json
import re
from collections.abc import Mapping, Sequence

import yaml

from swarmd.compose.reading.document import Document, Json, parse
from swarmd.errors import InvalidArgumentError, PreconditionError

_PLAIN = re.compile(r"[A-Za-z][\w./:@-]*\w")


def set_value(texts: Mapping[str, str], path: Sequence[str], value: int | str) -> dict[str, str]:
    """Return the changed file by its name.  Raises PreconditionError with the reason as a clause.

    `path` begins with `services` and a service's name.  A later one of `texts` overrides an earlier one.
    """
    documents = [
        document
        for name, text in texts.items()
        for document in parse(name, text, is_compose=True)
        if _look_up(document.values, path[:2]) is not None
    ]
    if not documents:
        raise PreconditionError(f"they have no service {path[1]}")
    documents_with_key = [
        candidate for candidate in documents if _look_up(candidate.values, path) is not None
    ]
    document = documents_with_key[-1] if documents_with_key else documents[0]
    key = ".".join(path[2:])
    if "$" in str(_look_up(document.values, path)):
        raise PreconditionError(f"{key} comes from a variable")
    text = _rewrite(texts[document.name], document.root, path, value)
    if not _has_only_change(document, text, path, value):
        raise PreconditionError(f"{document.name} sets {key} in a way that only you can edit")
    return {document.name: text}


def _look_up(values: Json, path: Sequence[str]) -> Json:
    for key in path:
        values = values.get(key) if isinstance(values, Mapping) else None
    return values


def _rewrite(text: str, node: yaml.Node, path: Sequence[str], value: int | str) -> str:
    """Return the text with the value set at `path`.

    The text stays unchanged if the path leads through anything but a non-empty mapping.
    """
    if not path:
        is_plain = isinstance(node, yaml.ScalarNode) and not node.style
        written = _format_scalar(value) if is_plain else json.dumps(value)
        return text[: node.start_mark.index] + written + text[node.end_mark.index :]
    if not (isinstance(node, yaml.MappingNode) and node.value):
        return text
    for key, child in node.value:
        if key.value == path[0]:
            return _rewrite(text, child, path[1:], value)
    # The key is missing, so add it to this mapping, in the mapping's own style.
    first_key, _ = node.value[0]
    start = first_key.start_mark
    if node.flow_style:
        entry = json.dumps(_replace({}, path, value))[1:-1]  # without the outer braces
        return f"{text[: start.index]}{entry}, {text[start.index :]}"
    lines = [f"{' ' * (start.column + 2 * depth)}{key}:" for depth, key in enumerate(path)]
    lines[-1] += f" {_format_scalar(value)}"
    return _append(text, node.end_mark.index, lines)


def _format_scalar(value: int | str) -> str:
    return value if isinstance(value, str) and _PLAIN.fullmatch(value) else json.dumps(value)


def _append(text: str, end: int, added: Sequence[str]) -> str:
    """Append lines to the block that ends at `end`.

    A block ends where the next key begins.  The blank lines and comments before that key stay with
    it.
    """
    lines = text[:end].splitlines(keepends=True)
    while lines and (not lines[-1].strip() or lines[-1].lstrip().startswith("#")):
        lines.pop()
    before = "".join(lines)
    newline = "\r\n" if "\r\n" in text else "\n"
    separator = "" if before.endswith("\n") else newline
    return before + separator + newline.join(added) + newline + text[len(before) :]


def _replace(values: Json, path: Sequence[str], value: int | str) -> Json:
    if not path:
        return value
    old = values if isinstance(values, Mapping) else {}
    return {**old, path[0]: _replace(old.get(path[0]), path[1:], value)}


def _has_only_change(old: Document, text: str, path: Sequence[str], value: int | str) -> bool:
    try:
        documents = parse(old.name, text, is_compose=True)
    except InvalidArgumentError:
        return False
    return [new.values for new in documents] == [_replace(old.values, path, value)]
