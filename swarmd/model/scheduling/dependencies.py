"""Dependencies between services: the label `swarmd.depends-on=db:healthy,migrate:completed`."""

import re
from collections.abc import Mapping
from enum import StrEnum

from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import options_of
from swarmd.model.settings import DEPENDS_ON, DEPENDS_ON_OPTIONAL
lazy from swarmd.model.spec import ServiceSpec


class Condition(StrEnum):
    """What a dependency must have reached before a task starts."""

    STARTED = "started"
    HEALTHY = "healthy"
    COMPLETED = "completed"


_ENTRY = re.compile(rf"([\w.-]+)(?::({'|'.join(Condition)}))?", re.ASCII)


def parse_dependencies(labels: Mapping[str, str]) -> dict[str, Condition]:
    """Return the condition of each dependency by service name, including the optional ones.

    Raises InvalidArgumentError.
    """
    if DEPENDS_ON not in labels and DEPENDS_ON_OPTIONAL not in labels:
        return {}
    return _parse(labels, DEPENDS_ON_OPTIONAL) | _parse(labels, DEPENDS_ON)


def is_optional(spec: ServiceSpec, name: str) -> bool:
    """Whether tasks start without this dependency if it is absent or fails."""
    if DEPENDS_ON_OPTIONAL not in spec.labels or name not in dependencies(spec):
        return False
    return name not in _parse(spec.labels, DEPENDS_ON)


def _parse(labels: Mapping[str, str], label: str) -> dict[str, Condition]:
    text = labels.get(label, "")
    conditions: dict[str, Condition] = {}
    if text:
        for entry in text.split(","):
            match = _ENTRY.fullmatch(entry.strip())
            if match is None:
                raise InvalidArgumentError(
                    f'label {label}: "{entry}" is invalid: write SERVICE, SERVICE:healthy or '
                    "SERVICE:completed"
                )
            conditions[match[1]] = Condition(match[2] or Condition.STARTED)
    return conditions


def dependencies(spec: ServiceSpec) -> dict[str, Condition]:
    """Return the dependencies of a stored spec, or none if its label is invalid."""
    try:
        return parse_dependencies(spec.labels)
    except InvalidArgumentError:
        return {}  # a stored label may be invalid; see `model.validation`


def awaited_names(spec: ServiceSpec) -> list[str]:
    """Return the services that the spec depends on or shares something with, in lower case."""
    return [name.lower() for name in (*dependencies(spec), *options_of(spec).shared)]
