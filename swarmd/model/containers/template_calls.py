"""Finds the functions that the templates of a spec call, without expanding them."""

import re

from swarmd.model.spec import ServiceSpec

_STRING = re.compile(r'"(?:\\.|[^"\\])*+"|`[^`]*+`')
#: Matches one action of a template, from `{{` up to its `}}`.
_ACTION = re.compile(rf'\{{\{{(?:{_STRING.pattern}|[^"`}}]|\}}(?!\}}))*+')


def has_secret_variables(spec: ServiceSpec) -> bool:
    """Whether the template of a variable calls `secret`."""
    container = spec.task_template.container_spec
    return container is not None and any(calls("secret", text) for text in container.env)


def calls(function: str, text: str) -> bool:
    """Whether a template in the text names the function."""
    actions = _ACTION.findall(text) if function in text else ()
    return any(
        re.search(rf"(?<![\w.$]){function}\b", _STRING.sub(" ", action)) for action in actions
    )
