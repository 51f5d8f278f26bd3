"""Adds the labels with which `swarmd up` makes a project's updates safe.

Each such label is a *safeguard*, such as rolling back a failed update.  They are labels of the
service and not of its containers, so adding them replaces no task.  The *plan* is the list of
changes that `swarmd up` prints.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.notes import Remark
from swarmd.model.containers.container_options import NETWORK_OF, READY
from swarmd.model.deployment.rollout import (
    ANSWER_CHECK,
    AUTO_ROLLBACK,
    HEALTH_WAIT,
    PORT_WAIT,
    PULL_POLICY,
    CheckMode,
    PullPolicy,
)
from swarmd.model.routing.routes import ROUTE
from swarmd.model.settings import ONE_SHOT, PRE_PULL

_PRE_PULL_TIMEOUT = "30m"
_PORT_TIMEOUT = "1m"
_PLAN_TEXTS = {
    PRE_PULL: "an update waits up to {} for the image",
    PORT_WAIT: "without a health check, a new task waits up to {} for its port",
    HEALTH_WAIT: "an update fails if its health check keeps a service down for {}",
    PULL_POLICY: 'nodes pull by the policy "{}"',
    ANSWER_CHECK: 'the check of a new version\'s answers is set to "{}"',
    AUTO_ROLLBACK: "a failed update is taken back, unless a new image has run on its data",
}


def add_safeguards(specs: StackSpecs, policies: Mapping[str, PullPolicy]) -> StackSpecs:
    """Return the specs with each safeguard's label, unless the files set that label themselves."""
    services = specs.services
    # An owner is a service whose network namespace another service joins.  The joining service may
    # be what listens on the owner's port, and it starts after the owner.  So an owner must not wait
    # for its port.
    network_owners = {_get_container_labels(spec).get(NETWORK_OF) for spec in services.values()}
    guarded: dict[str, api.ServiceSpec] = {}
    for name, spec in services.items():
        # With `always`, the deployment itself pulls, and pins the digest.
        policy = PullPolicy.NEVER if policies[name] is PullPolicy.NEVER else PullPolicy.MISSING
        labels = {PULL_POLICY: policy.value}
        if "FailureAction" not in spec.get("UpdateConfig", {}):
            labels[AUTO_ROLLBACK] = "yes"
        if "Replicated" in spec["Mode"] or "Global" in spec["Mode"]:
            labels[PRE_PULL] = _PRE_PULL_TIMEOUT
            if any(label == ROUTE or label.startswith("traefik.") for label in spec["Labels"]):
                labels[ANSWER_CHECK] = CheckMode.ENFORCE.value
            if _has_unchecked_port(spec) and name not in network_owners:
                labels[PORT_WAIT] = _PORT_TIMEOUT
        guarded[name] = {**spec, "Labels": labels | spec["Labels"]}
    return replace(specs, services=guarded)


def _get_container_labels(spec: api.ServiceSpec) -> Mapping[str, str]:
    return spec["TaskTemplate"]["ContainerSpec"].get("Labels", {})


def _has_unchecked_port(spec: api.ServiceSpec) -> bool:
    """Return whether a server has a route or a TCP port, but no check in its spec.

    Its image may still have a health check, but only a node knows that.
    """
    test = spec["TaskTemplate"]["ContainerSpec"].get("Healthcheck", {}).get("Test") or ["NONE"]
    has_check = test[0] != "NONE" or READY in _get_container_labels(spec)
    if has_check or spec["Labels"].get(ONE_SHOT) == "yes":
        return False
    ports = spec.get("EndpointSpec", {}).get("Ports", ())
    return ROUTE in spec["Labels"] or any(port.get("Protocol", "tcp") == "tcp" for port in ports)


def describe_safeguards(
    specs: StackSpecs, deployed: Mapping[str, api.ServiceSpec]
) -> Iterator[str]:
    """Yield a line of the plan for each safeguard that is new to some services."""
    services = specs.services
    names_by_text: dict[str, list[str]] = {}
    for label, text in _PLAN_TEXTS.items():
        for name, spec in services.items():
            value = spec["Labels"].get(label)
            deployed_value = deployed.get(name, {}).get("Labels", {}).get(label)
            if value and value not in ("no", deployed_value):
                short_name = name.removeprefix(f"{specs.stack}_")
                names_by_text.setdefault(text.format(value), []).append(short_name)
    for text, short_names in names_by_text.items():
        applies_to_all = len(short_names) == len(services) and not specs.left_out
        yield Remark(text if applies_to_all else f"{', '.join(short_names)}: {text}")
