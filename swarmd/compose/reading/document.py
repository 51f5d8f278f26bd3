"""Parses a YAML document as Compose does, and finds the line of each value.

Compose uses go-yaml, whose YAML is neither 1.1 nor quite 1.2: `yes`, `on` and `22:22` are strings,
`0644` and `0o644` are octal, `1e3` is a number, `<<` merges, and a duplicate key is an error.  This
module gets the same results from PyYAML's C parser by replacing its resolvers.  The values are
plain Python objects.  The line of a path is looked up in the parser's nodes only when an error or a
note needs it.

Compose has two tags of its own for override files.  `!reset` removes a key from the earlier files,
and `!override` replaces the key's value instead of merging the two.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import yaml

from swarmd.compose.errors import ComposeError
from swarmd.compose.notes import Note, Severity
from swarmd.compose.reading.budget import DOCUMENT_STEPS, TOO_LARGE, Budget, file_steps, text_steps
from swarmd.compose.reading.pasted import Mended, mended
from swarmd.compose.reading.syntax import explained

type Json = bool | int | float | str | Sequence[Json] | Mapping[str, Json] | None
#: Keys and list indices from the top of a file.
type Path = tuple[str | int, ...]

_TAG = "tag:yaml.org,2002:"
_KEY_TAGS = tuple(_TAG + kind for kind in ("str", "int", "float", "bool"))
_RESET = "!reset"
_OVERRIDE = "!override"
_MAX_DEPTH = 100
#: A text of up to this many characters skips the check of its nesting, because it cannot be nested
#: deeper than it is long.
_SAFE_LENGTH = 10_000
_EXCESSIVE = "yaml: document contains excessive aliasing or nesting"
EMPTY_FILE = "top-level object must be a mapping; the file is empty"
#: The node whose line is reported, and the node of the value.
type _Child = tuple[yaml.Node, yaml.Node]


class Loader(yaml.CSafeLoader):
    """The C parser, resolving plain scalars as go-yaml does."""


#: The plain scalars of go-yaml, each as its tag, its pattern, and its possible first characters.
PLAIN_SCALARS: tuple[tuple[str, str, Sequence[str]], ...] = (
    (f"{_TAG}bool", r"(?:true|True|TRUE|false|False|FALSE)", "tTfF"),
    (f"{_TAG}null", r"(?:~|null|Null|NULL|)", ("~", "n", "N", "")),
    (
        f"{_TAG}int",
        r"[-+]?(?:0[bB][01_]+|0[oO][0-7_]+|0[xX][0-9a-fA-F_]+|[0-9][0-9_]*)",
        "-+0123456789",
    ),
    (
        f"{_TAG}float",
        r"[-+]?(?:\.[0-9]+|[0-9][0-9_]*(?:\.[0-9_]*)?)(?:[eE][-+]?[0-9]+)?",
        "-+.0123456789",
    ),
    (f"{_TAG}float", r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)", "-+."),
    (f"{_TAG}merge", r"<<", "<"),
)
Loader.yaml_implicit_resolvers = {}
for _tag, _pattern, _first in PLAIN_SCALARS:
    Loader.add_implicit_resolver(_tag, re.compile(f"^(?:{_pattern})$"), list(_first))


@dataclass(frozen=True, slots=True)
class Document:
    """A parsed file, or one of the documents in it."""

    #: The file's name, as the user gave it.
    name: str
    root: yaml.Node
    values: Mapping[str, Json]
    #: The paths that `!reset` and `!override` remove from the earlier documents.
    erased: Sequence[Path] = ()
    #: For some lines, the probable cause of any error on that line.
    causes: Mapping[int, str] = field(default_factory=dict)
    #: Whether it is read in the dialect of `docker compose`, rather than `docker stack deploy`.
    is_compose: bool = False
    #: The notes on this document, which are added while it is read.
    notes: list[Note] = field(default_factory=list)
    #: The place of the service that each service extends, which is also added while it is read.
    bases: dict[str, Place] = field(default_factory=dict, repr=False, compare=False)
    #: The budget, which all documents of a load share.
    budget: Budget = field(default_factory=Budget, repr=False, compare=False)
    _keys: dict[yaml.Node, dict[str, _Child]] = field(
        default_factory=dict, repr=False, compare=False
    )
    #: Whether the file has nothing but comments.
    is_blank: bool = False

    @property
    def major_version(self) -> str:
        """The major version, such as `2` for `version: "2.4"`, or "" if the file states none."""
        return str(self.values.get("version") or "").partition(".")[0]

    def line(self, path: Path) -> int:
        """Return the line, counted from 1, of the innermost part of `path` that the file has."""
        _, line = self._walk(path)
        return line

    def depth(self, path: Path) -> int:
        """Return how many leading parts of `path` the file has."""
        depth, _ = self._walk(path)
        return depth

    def lost_indentation(self, path: Path) -> str:
        """Return a hint on indentation if `path` or the key before it has no value, and otherwise "".

        Files that were copied from web pages and chats have often lost their indentation.
        """
        parent: yaml.Node | None = self.root
        for part in path[:-1]:
            child = parent and self._child(parent, part)
            parent = child[1] if child else None
        empty_key_above: str | None = None
        if isinstance(parent, yaml.MappingNode):
            for key, value in parent.value:
                is_empty = (
                    isinstance(value, yaml.ScalarNode) and not value.value and not value.style
                )
                if key.value == path[-1]:
                    if is_empty:
                        return f"; `{key.value}` is empty: indent what belongs to it"
                    return (
                        f"; `{empty_key_above}` above it is empty: indent what belongs to it"
                        if empty_key_above
                        else ""
                    )
                empty_key_above = key.value if is_empty else None
        return ""

    def _walk(self, path: Path) -> tuple[int, int]:
        """Follow a path as far as the file has it.  Return the depth and the line reached."""
        node = self.root
        line = self.root.start_mark.line + 1
        for depth, part in enumerate(path):
            child = self._child(node, part)
            if child is None:
                return depth, line
            marked, node = child
            line = marked.start_mark.line + 1
        return len(path), line

    def _child(self, node: yaml.Node, part: str | int) -> _Child | None:
        if isinstance(part, str):
            return self._children(node).get(part) if isinstance(node, yaml.MappingNode) else None
        inside = isinstance(node, yaml.SequenceNode) and part < len(node.value)
        return (node.value[part], node.value[part]) if inside else None

    def _children(self, node: yaml.MappingNode) -> dict[str, _Child]:
        """Return a mapping's children by key, including those merged with `<<`.

        The result is cached, because every service may get a note.
        """
        if node not in self._keys:
            children: dict[str, _Child] = {}
            self._keys[node] = children
            # The `<<` keys are sorted to the end, so that the mapping's own keys win.
            for key, value in sorted(node.value, key=lambda pair: pair[0].tag == _TAG + "merge"):
                if key.tag != _TAG + "merge":
                    children.setdefault(str(key.value), (key, value))
                    continue
                sources = value.value if isinstance(value, yaml.SequenceNode) else [value]
                for source in sources:
                    for name, child in self._children(source).items():
                        children.setdefault(name, child)
        return self._keys[node]


@dataclass(frozen=True, slots=True)
class Place:
    """The location of a value in a document, for errors and notes."""

    document: Document
    path: Path = ()

    def __truediv__(self, part: str | int) -> Place:
        return Place(self.document, (*self.path, part))

    @property
    def is_compose(self) -> bool:
        """Whether the value has Compose's meaning."""
        return self.document.is_compose

    @property
    def dotted(self) -> str:
        """The path in the form that Docker's schema errors use, such as `services.web.ports.0`."""
        return ".".join(map(str, self.path)) or "(root)"

    @property
    def service(self) -> str:
        """The name of the enclosing service, or an empty string."""
        service, _ = named(self.path)
        return service

    @property
    def key(self) -> str:
        """The dotted key, relative to the service or else to the top of the file."""
        _, key = named(self.path)
        return key

    def mismatch(self, text: str) -> ComposeError:
        """Return an error for a schema violation: `services.web.image must be a string`."""
        return self.error(f"{self.dotted} {text}{self.document.lost_indentation(self.path)}")

    def stray(self, key: str) -> ComposeError:
        """Return an error for a key that the schema does not allow here."""
        advice = self.document.lost_indentation((*self.path, key))
        return (self / key).error(f"{self.dotted} Additional property {key} is not allowed{advice}")

    def refusal(self, text: str) -> ComposeError:
        """Return an error for a bad value of the right type.

        An example is `service web: ports: invalid containerPort: x`.
        """
        parts = [f"service {self.service}"] if self.service else []
        parts += [self.key] if self.key else []
        return self.error(": ".join([*parts, text]))

    def error(self, problem: str) -> ComposeError:
        """Return an error at this place; `problem` must name the service and key itself."""
        line = self.document.line(self.path)
        return ComposeError(
            _with_cause(problem, self.document.causes.get(line)),
            file=self.document.name,
            line=line,
            service=self.service,
            key=self.key,
        )

    def spend(self, steps: int) -> None:
        """Count work against the load's budget.  Raises ComposeError if it is used up."""
        if not self.document.budget.take(steps):
            raise self.refusal(TOO_LARGE)

    def note(self, severity: Severity, text: str, *, has_remedy: bool = True) -> None:
        """Record a note that this key has no effect, or an unexpected one."""
        self.document.notes.append(replace(self.remark(severity, text), has_remedy=has_remedy))

    def remark(self, severity: Severity, text: str) -> Note:
        """Return a note on this key without recording it, for checks that run after the load."""
        line = self.document.line(self.path)
        return Note(severity, self.document.name, line, self.service, self.key, text)


def named(path: Path) -> tuple[str, str]:
    """Split a path into (service, dotted key).  The service is empty for a path outside services."""
    is_inside = len(path) > 1 and path[0] == "services"
    service = str(path[1]) if is_inside else ""
    return service, ".".join(map(str, path[2:] if is_inside else path))


def parse(
    name: str, text: str, budget: Budget | None = None, *, is_compose: bool = False
) -> tuple[Document, ...]:
    """Parse one file into its YAML documents, usually one.

    Raises ComposeError, with the line, if a document is not valid YAML or not a mapping.  In
    Compose's dialect, a file without content counts as one empty mapping.
    """
    budget = budget or Budget()
    if not budget.take(file_steps(text)):
        raise ComposeError(TOO_LARGE, file=name, line=1)
    repaired = mended(text)
    notes = [
        Note(severity, name, line, "", "", message)
        for line, (severity, message) in repaired.notes.items()
    ]
    roots = _parse_roots(name, repaired, budget)
    is_blank = not roots
    if is_blank:
        if not is_compose:
            raise ComposeError(EMPTY_FILE, file=name, line=1)
        roots = _compose_nodes(name, "{}", budget)
    documents: list[Document] = []
    for root in roots:
        if not isinstance(root, yaml.MappingNode):
            line = root.start_mark.line + 1
            raise ComposeError("top-level object must be a mapping", file=name, line=line)
        if not budget.take(DOCUMENT_STEPS):
            raise ComposeError(TOO_LARGE, file=name, line=root.start_mark.line + 1)
        constructor = _Constructor(name, budget)
        values = constructor.mapping(root, ())
        documents.append(
            Document(
                name,
                root,
                values,
                constructor.erased,
                repaired.causes,
                is_compose,
                notes,
                budget=budget,
                is_blank=is_blank,
            )
        )
        notes = []
    return tuple(documents)


def _parse_roots(name: str, repaired: Mended, budget: Budget) -> list[yaml.Node]:
    """Return the root node of each document that is not empty.  Raises ComposeError."""
    try:
        return _compose_nodes(name, repaired.text, budget)
    except yaml.MarkedYAMLError as error:
        line, problem = explained(repaired.text, error)
        if cause := repaired.causes.get(line):
            problem = f"{error.problem}; {cause}"
        raise ComposeError(f"yaml: {problem}", file=name, line=line) from error
    except (yaml.YAMLError, UnicodeError) as error:
        problem = " ".join(str(error).split())
        raise ComposeError(f"yaml: {problem}", file=name, line=1) from error


def _with_cause(problem: str, cause: str | None) -> str:
    return f"{problem}; {cause}" if cause else problem


def _compose_nodes(name: str, text: str, budget: Budget) -> list[yaml.Node]:
    if len(text) > _SAFE_LENGTH:
        _refuse_excess(name, text, budget)
    loader = Loader(text)
    roots: list[yaml.Node] = []
    try:
        while loader.check_node():
            node = loader.get_node()
            if node is not None and node.tag != _TAG + "null":
                roots.append(node)
    finally:
        loader.dispose()
    return roots


def _refuse_excess(name: str, text: str, budget: Budget) -> None:
    # The parser is a state machine, but the composer that builds nodes from its events recurses in C
    # without a limit.  A hundred thousand nested brackets would crash the process.
    depth = 0
    for count, event in enumerate(yaml.parse(text, Loader)):
        if isinstance(event, yaml.CollectionStartEvent):
            depth += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1
        if depth > _MAX_DEPTH or count > 2 * budget.left:  # a value has a key too
            mark = event.start_mark
            problem = _EXCESSIVE if depth > _MAX_DEPTH else TOO_LARGE
            raise ComposeError(problem, file=name, line=mark.line + 1 if mark else 1)


class _Constructor:
    """Converts YAML nodes to Python values."""

    def __init__(self, name: str, budget: Budget) -> None:
        self._name = name
        self.erased: list[Path] = []
        self._budget = budget
        self._depth = 0

    def mapping(self, node: yaml.MappingNode, path: Path) -> dict[str, Json]:
        """Convert a mapping.  Its own keys win over merged ones, wherever `<<` is written."""
        self._enter(node, path)
        own_entries: dict[str, Json] = {}
        reset: set[str] = set()
        merged: dict[str, Json] = {}
        for key, value in node.value:
            if key.tag == _TAG + "merge":
                for source in self._sources(value, path):
                    entries = self.mapping(source, path)
                    self._spend(len(entries) // 8, source, path)  # each level copies them again
                    for name, inherited in entries.items():
                        merged.setdefault(name, inherited)
                continue
            name = self._key(key, path)
            self._spend(text_steps(name), key, path)
            if name in own_entries or name in reset:
                raise self._error(key, f'yaml: mapping key "{name}" already defined', (*path, name))
            if value.tag in (_RESET, _OVERRIDE):
                self.erased.append((*path, name))
            if value.tag == _RESET:
                reset.add(name)
                continue
            own_entries[name] = self._value(value, (*path, name))
        self._depth -= 1
        return {**{name: merged[name] for name in merged if name not in reset}, **own_entries}

    def _enter(self, node: yaml.Node, path: Path) -> None:
        # The depth is limited because aliases are expanded, and may be recursive.
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise self._error(node, _EXCESSIVE, path[:3])
        self._spend(len(node.value) if isinstance(node, yaml.SequenceNode) else 1, node, path)

    def _spend(self, steps: int, node: yaml.Node, path: Path) -> None:
        if not self._budget.take(steps):
            raise self._error(node, f"{_EXCESSIVE}; {TOO_LARGE}", path[:3])

    def _sources(self, node: yaml.Node, path: Path) -> list[yaml.MappingNode]:
        nodes = node.value if isinstance(node, yaml.SequenceNode) else [node]
        sources = [source for source in nodes if isinstance(source, yaml.MappingNode)]
        if len(sources) < len(nodes):
            problem = "yaml: map merge requires map or sequence of maps as the value"
            raise self._error(node, problem, path)
        return sources

    def _key(self, node: yaml.Node, path: Path) -> str:
        if isinstance(node, yaml.ScalarNode) and node.tag in _KEY_TAGS:
            return str(node.value)  # a number as it is written
        where = f"in {'.'.join(map(str, path))}" if path else "at top level"
        shown = (
            node.value
            if isinstance(node, yaml.ScalarNode)
            else "(not a scalar); a string that begins with { needs quotes"
        )
        raise self._error(node, f"Non-string key {where}: {shown}", path)

    def _value(self, node: yaml.Node, path: Path) -> Json:
        if isinstance(node, yaml.MappingNode):
            return self.mapping(node, path)
        if isinstance(node, yaml.SequenceNode):
            self._enter(node, path)
            items = [
                self._value(item, (*path, index))
                for index, item in enumerate(node.value)
                if item.tag != _RESET
            ]
            self._depth -= 1
            return items
        self._spend(text_steps(node.value) - 1, node, path)
        try:
            tag = _plain_tag(node) if node.tag == _OVERRIDE else node.tag
            return _scalar(tag, node.value)
        except ValueError as error:
            raise self._error(node, f"yaml: {error}", path) from error

    def _error(self, node: yaml.Node, problem: str, path: Path) -> ComposeError:
        line = node.start_mark.line + 1
        service, key = named(path)
        return ComposeError(problem, file=self._name, line=line, service=service, key=key)


def _plain_tag(node: yaml.Node) -> str:
    """Return the tag that a scalar would get if it had no explicit tag."""
    is_plain = isinstance(node, yaml.ScalarNode) and not node.style
    if is_plain:
        for tag, pattern, _ in PLAIN_SCALARS:
            if re.fullmatch(pattern, node.value):
                return tag
    return _TAG + "str"


def _scalar(tag: str, text: str) -> Json:
    """Convert a scalar by its tag.  Raises ValueError if the text does not fit the tag."""
    match tag.removeprefix(_TAG):
        case "null":
            return None
        case "bool":
            return text.lower() == "true"
        case "int":
            return _integer(text)
        case "float":
            # Python writes YAML's `.inf` and `.nan` without the dot.
            return float(re.sub(r"_|\.(?=[in])", "", text.lower()))
        case "str" | "merge":
            return text
        case _:
            raise ValueError(f"cannot use the tag {tag.replace(_TAG, '!!')} in a compose file")


def _integer(text: str) -> int | str:
    digits = text.replace("_", "").lower()
    if re.fullmatch(r"[-+]?0+[0-7]{1,22}", digits):
        return int(digits, 8)  # 0644, as YAML 1.1 and go-yaml have it
    if re.fullmatch(r"[-+]?[0-9]+", digits):
        return int(digits)  # 08 is no octal number; go-yaml reads it as the float 8
    return integer_or_text(int(digits, 0), text)


def integer_or_text(value: int, text: str) -> int | str:
    """Return the value if it fits 64 bits, and otherwise the text.

    To go-yaml, a longer number, such as a key in hex, is a string.
    """
    return value if -(2**63) <= value < 2**64 else text
