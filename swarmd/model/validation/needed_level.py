"""Computes the feature level that a node needs to run the tasks of a spec.

A node's *feature level* is a number that says which features its version of swarmd has
(`features`).
"""

import re

from swarmd.model.containers.container_options import options_of
from swarmd.model.containers.private_secrets import PRIVATE_SECRETS_LABEL
from swarmd.model.features import (
    BUILT_IMAGES_LEVEL,
    ENCRYPTION_LEVEL,
    FIRST_LEVEL,
    ISOLATION_LEVEL,
    JOBS_LEVEL,
    LEVEL_0_7,
    NODE_LOCAL_LEVEL,
    ONE_OFF_LEVEL,
    PAYLOADS_LEVEL,
    PORT_ADDRESSES_LEVEL,
    SECRET_VARIABLES_LEVEL,
    STATEFUL_LEVEL,
    SWAP_LEVEL,
)
from swarmd.model.names import BUILT
from swarmd.model.networking.port_addresses import host_bindings
from swarmd.model.settings import is_one_off
from swarmd.model.spec import ServiceSpec

_STRING = re.compile(r'"(?:\\.|[^"\\])*+"|`[^`]*+`')
#: Matches one action of a template, from `{{` up to its `}}`.
_ACTION = re.compile(rf'\{{\{{(?:{_STRING.pattern}|[^"`}}]|\}}(?!\}}))*+')


def feature_level_needed(spec: ServiceSpec) -> int:
    """Return the lowest feature level that a node needs to run this spec's tasks."""
    container = spec.task_template.container_spec
    has_files = container is not None and bool(container.secrets or container.configs)
    has_private_secrets = container is not None and PRIVATE_SECRETS_LABEL in container.labels
    has_local = any(network.node_local for network in spec.task_template.networks)
    has_no_network = any(network.target == "none" for network in spec.task_template.networks)
    return max(
        PAYLOADS_LEVEL if has_files else FIRST_LEVEL,
        LEVEL_0_7 if has_private_secrets else FIRST_LEVEL,
        JOBS_LEVEL if spec.mode.kind.is_job else FIRST_LEVEL,
        NODE_LOCAL_LEVEL if has_local else FIRST_LEVEL,
        ISOLATION_LEVEL if has_no_network else FIRST_LEVEL,
        options_of(spec).level,
        STATEFUL_LEVEL if _uses_ordinal(spec) else FIRST_LEVEL,
        PORT_ADDRESSES_LEVEL if host_bindings(spec) else FIRST_LEVEL,
        SECRET_VARIABLES_LEVEL if has_secret_variables(spec) else FIRST_LEVEL,
        BUILT_IMAGES_LEVEL if spec.image.startswith(BUILT) else FIRST_LEVEL,
        ONE_OFF_LEVEL if is_one_off(spec.labels) else FIRST_LEVEL,
        ENCRYPTION_LEVEL if spec.is_encrypted else FIRST_LEVEL,
        SWAP_LEVEL if spec.swap_settings else FIRST_LEVEL,
    )


def has_secret_variables(spec: ServiceSpec) -> bool:
    """Whether the template of a variable calls `secret`."""
    container = spec.task_template.container_spec
    return container is not None and any(calls("secret", text) for text in container.env)


def _uses_ordinal(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec
    if container is None:
        return False
    texts = (container.hostname, *container.env, *(mount.source for mount in container.mounts))
    return any(calls("ordinal", text) for text in texts)


def calls(function: str, text: str) -> bool:
    """Whether a template in the text names the function."""
    actions = _ACTION.findall(text) if function in text else ()
    return any(
        re.search(rf"(?<![\w.$]){function}\b", _STRING.sub(" ", action)) for action in actions
    )
