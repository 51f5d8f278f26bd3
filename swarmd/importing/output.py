"""Renders an imported stack with its report, and checks that it can be deployed."""

import json
import posixpath
from collections import Counter
from collections.abc import Iterator
from typing import Any

from swarmd import compose
from swarmd.compose.render import to_yaml
from swarmd.engine.version import NEWEST_API
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.importing.fields import Outcome
from swarmd.importing.stack import EMPTY, ShellVariable, Stack
from swarmd.model.validation.validate import check_service, normalised
from swarmd.wire.container import check_templates
from swarmd.wire.service import decode_spec

_CONNECTING_WORDS = {Outcome.KEPT: "as", Outcome.TRANSLATED: "to", Outcome.LEFT_OUT: "because"}


def stack_file(stack: Stack) -> str:
    """Return the text of the stack file. Raises InvalidArgumentError if it is not deployable."""
    if not stack.services:
        problem = "the input has no workload that can be imported: add the files that define one"
        raise InvalidArgumentError(
            "\n".join([problem, *map(_one_line, (*stack.steps, *_list_report_lines(stack)))])
        )
    head = ["Written by `swarmd import`. The report at the end lists each field of the input."]
    if stack.steps:
        head += ["", "Before you deploy:", *(f"  {step}" for step in dict.fromkeys(stack.steps))]
    services = {
        name: {"image": service.body.get("image")} | dict(sorted(service.body.items()))
        for name, service in stack.services.items()
    }
    for service in services.values():
        if "environment" in service:
            service["environment"] = _fill_empty_values(service["environment"])
    body = to_yaml(_escape_dollars({"services": services, **stack.top.body}))
    _check_deployable(stack, body)
    return _format_comment(head) + body + _format_comment(list(_list_report_lines(stack)))


def summary(stack: Stack) -> str:
    """How many fields were kept, translated and left out."""
    counts = Counter(
        line.outcome for source, reasons in stack.objects for line in source.lines(reasons)
    )
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome)


def _list_report_lines(stack: Stack) -> Iterator[str]:
    for source, reasons in stack.objects:
        yield from ("", source.origin)
        for outcome, path, text in source.lines(reasons):
            yield f"  {outcome:10}  {path or 'all fields'}  {_CONNECTING_WORDS[outcome]} {text}"


def _format_comment(lines: list[str]) -> str:
    return "".join(f"# {_one_line(line)}".rstrip() + "\n" for line in lines)


def _one_line(text: str) -> str:
    """Replace unprintable characters, because a line break in the input would end the comment."""
    return "".join(char if char.isprintable() else "?" for char in text)


def _fill_empty_values(variables: Any) -> object:
    """Replace each empty value in a mapping or list of variables with the template `EMPTY`."""
    if isinstance(variables, dict):
        return {name: value or EMPTY for name, value in variables.items()}
    return [variable if variable.partition("=")[2] else variable + EMPTY for variable in variables]


def _escape_dollars(value: object) -> object:
    """Double each `$` in the value, so that a deployment does not interpolate it."""
    if isinstance(value, ShellVariable):
        return f"{EMPTY}${{{value.name}}}"
    if isinstance(value, dict):
        return {key: _escape_dollars(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_escape_dollars(item) for item in value]
    return value.replace("$", "$$") if isinstance(value, str) else value


def _check_deployable(stack: Stack, text: str) -> None:
    """Run the checks of `stack deploy`, and those of a manager that need no cluster."""

    def read(path: str, _kind: str = "") -> bytes:
        return stack.files[posixpath.basename(path)]

    place = "the stack"
    try:
        loaded = compose.load(
            [("result", text)], {}, read_file=lambda path: read(path).decode(), folder="/"
        )
        for name, body in compose.specs(loaded, "s", read_data=read).services.items():
            place = f"the service {name.removeprefix('s_')}"
            spec = normalised(decode_spec(json.dumps(body).encode(), NEWEST_API))
            check_service(spec)
            check_templates(spec)
    except SwarmError as error:
        raise InvalidArgumentError(
            f"{place} could not be deployed: {error}\nCorrect that in the input, and import again."
        ) from error
