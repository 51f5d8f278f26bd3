"""Parses the files of an import, and passes each object to the translator of its system."""

import contextlib
import itertools
import json
import re
import unicodedata
from collections.abc import Hashable, Iterator, Sequence
from typing import Any

import yaml

from swarmd.compose.reading.budget import Budget, text_steps
from swarmd.compose.reading.document import integer_or_text
from swarmd.compose.reading.pasted import Mended, mended
from swarmd.errors import InvalidArgumentError
from swarmd.importing import kubernetes, marathon
from swarmd.importing.fields import Field, Scalar
from swarmd.importing.stack import Stack, inert

_SUPPORTED = "import reads Kubernetes manifests and Marathon's app, group and pod files"
#: An expanded alias costs an import this many times as much work as it costs to load a stack.
_ALIAS_WEIGHT = 4
#: A top-level key that reveals another format, with a description of that format and advice.
_OTHER_FORMATS = {
    "services": "a Compose file: deploy it directly with `swarmd stack deploy -c`",
    "Spec": "output of `docker inspect`: use `swarmd import --swarm` on a manager",
    "appVersion": "a Helm chart: run `helm template DIR | swarmd import -`",
    "Job": f"a Nomad job, but {_SUPPORTED}",
    "containerDefinitions": f"an ECS task definition, but {_SUPPORTED}",
}


class _Loader(yaml.composer.Composer, yaml.CSafeLoader):
    """Reads YAML as Kubernetes does.  Dates, `=` and very long numbers are strings.

    Only the C parser accepts a tab after a value.  The composer is Python's, because deep nesting
    would crash the C one.
    """

    def __init__(self, text: str) -> None:
        yaml.CSafeLoader.__init__(self, text)
        yaml.composer.Composer.__init__(self)

    def compose_node(self, parent: yaml.Node | None, index: yaml.Node | int | None) -> yaml.Node:
        """Let an anchor replace an earlier one of the same name."""
        event = self.peek_event()
        if isinstance(event, yaml.ScalarEvent | yaml.CollectionStartEvent) and event.anchor:
            self.anchors.pop(event.anchor, None)
        return super().compose_node(parent, index)

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        """Refuse objects that were joined without `---`: the last would hide the others."""
        starts = [key for key, _ in node.value if key.value == "kind"]
        if len(starts) > 1 and starts[0].start_mark.column == 0:
            raise _JoinedError(problem_mark=starts[1].start_mark)
        return super().construct_mapping(node, deep)


class _JoinedError(yaml.MarkedYAMLError):
    """A document has two objects."""


def _construct_scalar(loader: _Loader, node: yaml.ScalarNode) -> Scalar:
    value = yaml.SafeLoader.yaml_constructors[node.tag](loader, node)
    return Scalar(integer_or_text(value, node.value) if type(value) is int else value, node.value)


_Loader.add_implicit_resolver("tag:yaml.org,2002:int", re.compile("^0o[0-7]+$"), ["0"])
for _tag in ("timestamp", "value", "merge"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_tag}", lambda _, node: node.value)
for _tag in ("int", "float", "bool"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_tag}", _construct_scalar)


def import_files(stack: Stack, files: Sequence[tuple[str, str]]) -> None:
    """Translate (name, text) pairs into the stack.  Raises InvalidArgumentError."""
    manifests = []
    definitions = []
    budget = Budget()
    for name, text in files:
        pasted = _repair_pasted(text.removeprefix("\ufeff"))
        for line, (_, note) in pasted.notes.items():
            # A step must have no semicolon or quote, so the note's advice on quoting is cut off.
            problem = note.replace(";", ",").partition(", to quote")[0]
            stack.steps.append(f"Look at {inert(name)}:{line}: {inert(problem)}.")
        try:
            objects = list(_unwrap_objects(_parse(name, pasted, budget), name))
        except RecursionError:
            raise InvalidArgumentError(f"{name} is nested too deeply: {_SUPPORTED}") from None
        for manifest in objects:
            if manifest["kind"].value == "Kustomization":
                raise InvalidArgumentError(
                    f"{name} is a kustomization: run `kubectl kustomize DIR | swarmd import -`"
                )
            if manifest["kind"]:
                manifests.append(manifest)
            elif manifest["id"] or manifest["apps"] or manifest["groups"]:
                definitions.append(manifest)
            else:
                matching_formats = (what for key, what in _OTHER_FORMATS.items() if manifest[key])
                what = next(matching_formats, f"of an unknown format: {_SUPPORTED}")
                raise InvalidArgumentError(f"{name} is {what}")
    kubernetes.translate(stack, manifests)
    marathon.translate(stack, definitions)


def _repair_pasted(text: str) -> Mended:
    """Undo the damage that copying and pasting did to the text.

    Valid JSON is left alone, because it may have tabs anywhere.
    """
    with contextlib.suppress(ValueError, RecursionError):
        json.loads(text)
        return Mended(text)
    return mended(text)


def _parse(name: str, pasted: Mended, budget: Budget) -> object:
    text = pasted.text
    try:
        return json.loads(text, parse_float=lambda spelling: Scalar(float(spelling), spelling))
    except ValueError as error:
        if name.endswith(".json"):
            cause = _describe_odd_character(text, getattr(error, "pos", len(text)))
            raise InvalidArgumentError(f"{name} is not valid JSON: {error}{cause}") from error
    try:
        _check_aliases(name, text, budget)
        return list(yaml.load_all(text, _Loader))
    except (yaml.YAMLError, ValueError, LookupError, OverflowError) as error:  # as for `!!bool x`
        mark = getattr(error, "problem_mark", None)
        place = f"{name}:{mark.line + 1}" if mark else name
        if isinstance(error, _JoinedError):
            raise InvalidArgumentError(
                f"{place}: a second object begins: put a line with --- between objects"
            ) from error
        problem = getattr(error, "problem", None) or "an invalid character or number"
        if unknown := re.search("undefined alias|the tag", problem):  # its name may be a password
            noun = "tag" if unknown[0] == "the tag" else "alias"
            raise InvalidArgumentError(
                f"{place}: invalid YAML (unknown {noun}): "
                "put text that begins with * or ! in quotes"
            ) from error
        advice = "render templates first, as with `helm template`" if "{{" in text else _SUPPORTED
        advice = pasted.causes.get(mark.line + 1, advice) if mark else advice
        raise InvalidArgumentError(f"{place}: invalid YAML ({problem}): {advice}") from error


def _describe_odd_character(text: str, at: int) -> str:
    """Name the character at which JSON breaks, if it looks like a space or a quote."""
    character = text[at : at + 1]
    if character.isascii() or unicodedata.category(character) not in ("Zs", "Cf", "Pi", "Pf", "Ps"):
        return ""
    return f". That is a {unicodedata.name(character, 'hidden character').lower()}: type it again"


def _check_aliases(name: str, text: str, budget: Budget) -> None:
    """Refuse a file whose aliases form a cycle, or exceed the budget that all files share."""
    pending = list(yaml.compose_all(text, _Loader)) if "&" in text and "*" in text else []
    seen: dict[yaml.Node, None] = {}
    while pending:
        node = pending.pop()
        is_scalar = isinstance(node, yaml.ScalarNode)
        steps = text_steps(node.value) if is_scalar else 1 + len(node.value) // 8
        if node in seen and not budget.take(_ALIAS_WEIGHT * steps):
            raise InvalidArgumentError(
                f"{name} has too many aliases, or they are nested too deeply: write the values out"
            )
        seen[node] = None
        if is_scalar:
            continue
        is_mapping = isinstance(node, yaml.MappingNode)
        pending += itertools.chain.from_iterable(node.value) if is_mapping else node.value


def _unwrap_objects(value: object, name: str) -> Iterator[Field]:
    """Yield the objects in a file, without the lists and envelopes that APIs put around them."""
    if isinstance(value, list):
        for item in value:
            yield from _unwrap_objects(item, name)
    elif not isinstance(value, dict):
        if value is not None:
            raise InvalidArgumentError(f"{name} is of an unknown format: {_SUPPORTED}")
    elif str(value.get("kind")).endswith("List") and "items" in value:
        # The API, unlike kubectl, names the kind only on the list.
        kind = value["kind"].removesuffix("List") or None
        for item in _unwrap_objects(value["items"], name):
            yield Field({"kind": kind} | item.value, name)
    elif value.keys() == {"app"}:
        yield from _unwrap_objects(value["app"], name)
    else:
        yield Field(value, name)
