"""The settings with which `swarmd up` makes tasks behave like the containers of Docker Compose.

The settings are service labels, and the names of containers are derived from them.  They are not in
the task template, because any change of that replaces the running tasks.  As labels, they can be added
to a deployed project without a restart.
"""

import re
from collections.abc import Mapping
from enum import StrEnum

from swarmd.errors import InvalidArgumentError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.setting_types import DURATION, YES_NO, Setting, ValueType
lazy from swarmd.model.spec import ServiceSpec
lazy from swarmd.model.task import Task

COMPOSE = "swarmd.compose"
START_DEADLINE = "swarmd.start-deadline"
DOMAIN_NAME = "swarmd.domainname"
#: This label is not a setting.  It lists the paths, separated by colons, at which `up` has given an
#: anonymous volume a name.
ADOPTED_LABEL = "io.swarmd.project.adopted"
#: The host on which Docker Compose ran the service before a take-over.
TAKEN_FROM_LABEL = "io.swarmd.project.taken-from"
#: The service in the Compose files from which `swarmd run` has made a one-off service.  The label
#: has Docker's prefix, because every role may see such labels.
ONE_OFF_OF_LABEL = "com.docker.stack.one-off-of"
_COMPOSE_HELP = "Tasks behave like containers of Docker Compose; `swarmd up` writes it"
_DEADLINE_HELP = 'Give a new task at least this long to become healthy ("10m")'
_DOMAIN_HELP = 'The domain that follows the host name of new tasks ("example.com")'
#: The kernel allows 64 characters.
_DOMAIN_PATTERN = r"[\w.-]{1,64}"


def _parse_domain(label: str, text: str) -> str:
    if not re.fullmatch(_DOMAIN_PATTERN, text, re.ASCII):
        raise InvalidArgumentError(
            f'label {label}: "{text}" is invalid: write a domain of at most 64 characters'
        )
    return text


#: Rows of `settings.SETTINGS`.
SETTINGS = {
    COMPOSE: Setting(COMPOSE, YES_NO, _COMPOSE_HELP, has_flag=False),
    START_DEADLINE: Setting(START_DEADLINE, DURATION, _DEADLINE_HELP),
    DOMAIN_NAME: Setting(
        DOMAIN_NAME,
        ValueType(_parse_domain, pattern=_DOMAIN_PATTERN),
        _DOMAIN_HELP,
        has_flag=False,
    ),
}


class Source(StrEnum):
    """Where a project's Compose files come from."""

    #: a folder, an upload or a single commit, from any machine
    FILES = "files"
    BRANCH = "branch"
    APP = "app"


def is_compose(spec: ServiceSpec) -> bool:
    """Whether the service's tasks behave like containers of Compose."""
    return spec.labels.get(COMPOSE) == "yes"


def keeps_files(spec: ServiceSpec) -> bool:
    """Whether a restarted task gets the files that its predecessor wrote outside its volumes."""
    container = spec.task_template.container_spec
    is_writable = container is not None and not container.read_only
    return is_compose(spec) and is_writable and not spec.mode.kind.is_job


def read_adopted_paths(labels: Mapping[str, str]) -> set[str]:
    """Return the paths at which earlier versions of a service had an anonymous volume."""
    return set(filter(None, labels.get(ADOPTED_LABEL, "").split(":")))


def short_name(spec: ServiceSpec) -> str:
    """Return the service's name without the prefix of its stack."""
    return spec.name.removeprefix(f"{spec.labels.get(NAMESPACE_LABEL)}_")


def container_name(spec: ServiceSpec, slot: int) -> str:
    """Return Compose's name for a replica, such as `shop-web-1`, or "" if it has none."""
    stack = spec.labels.get(NAMESPACE_LABEL)
    is_named = is_compose(spec) and stack and spec.mode.replicated is not None
    return f"{stack}-{short_name(spec)}-{slot}" if is_named else ""


def main_address(task: Task, spec: ServiceSpec) -> str:
    """Return the task's address in the service's first cluster network.

    If it has none there, return any of its addresses, or "".
    """
    addresses = {
        str(attachment.network_id): attachment.addresses for attachment in task.attachments
    }
    own_network_ids = (network.target for network in spec.task_template.networks)
    for network_id in (*own_network_ids, *addresses.keys()):
        if addresses.get(network_id):
            return addresses[network_id][0]
    return ""
