"""Tries the writes of a stack against an empty swarm in memory.

`swarmd stack check` uses this to find what a manager would refuse, without contacting one.
"""

import json
from collections.abc import Mapping

import msgspec

from swarmd.api.cluster import Decide
from swarmd.api.writes import network, payload_refs, service
from swarmd.api.writes.route_guards import check_sent_guards
from swarmd.compose import StackSpecs
from swarmd.dispatcher.control.draft import Draft
from swarmd.engine.version import NEWEST_API
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.model.cluster import Cluster, ClusterSpec, JoinSecrets
from swarmd.model.ids import ClusterID, RequestID
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.routing.kept_access import take_openings
from swarmd.model.spec import ServiceSpec
from swarmd.model.validation.spec_size import body_problem
from swarmd.model.validation.validate import check_service, normalised
from swarmd.store.entry import FEATURE_LEVEL, PutCluster
from swarmd.store.store import check_fits
from swarmd.store.tables import Tables
from swarmd.wire.container import check_templates
from swarmd.wire.network import decode_create
from swarmd.wire.service import decode_spec

_CLUSTER = Cluster(
    id=ClusterID(""),
    spec=ClusterSpec(name="default", labels={}),
    root_certificate="",
    root_key="",
    join_secrets=JoinSecrets(worker="", manager=""),
    feature_level=FEATURE_LEVEL,
)


def rehearse(specs: StackSpecs) -> None:
    """Raise ComposeError for the first network or service that a manager would refuse.

    The stack's external objects, its secrets and its configs are assumed to exist.
    """
    draft = Draft(Tables().view(), 0)
    draft.add([PutCluster(record=_CLUSTER)])
    draft.add(
        _decide_network({"Name": "ingress", "Driver": "overlay", "Ingress": True})(draft.after, 0)
    )
    external = specs.external_networks.keys() - {"ingress", *PREDEFINED_NETWORKS}
    external_bodies = {name: {"Name": name, "Driver": "overlay"} for name in external}
    for kind, decider, bodies in (
        ("network", _decide_network, external_bodies),
        ("network", _decide_network, specs.networks),
        ("service", _decide_service, specs.services),
    ):
        for name, body in bodies.items():
            try:
                changes = decider(body)(draft.after, 0)
                check_fits(changes)
                draft.add(changes)
            except (SwarmError, msgspec.DecodeError) as error:
                raise specs.declared[f"{kind} {name}"].refusal(str(error)) from error


def _decide_network(body: Mapping[str, object]) -> Decide:
    spec = decode_create(json.dumps(body).encode())
    network.check(spec)
    return network.create(RequestID(spec.name), spec)


def _decide_service(body: Mapping[str, object]) -> Decide:
    encoded = json.dumps(body).encode()
    if problem := body_problem(encoded):
        raise InvalidArgumentError(problem)
    spec, _ = take_openings(normalised(decode_spec(encoded, NEWEST_API)))
    check_service(spec)
    check_sent_guards(None, spec)
    check_templates(spec)
    replace = msgspec.structs.replace
    template = spec.task_template
    assert template.container_spec is not None  # `check_service`
    container = template.container_spec

    def with_payloads(**payloads: object) -> ServiceSpec:
        changed = replace(template, container_spec=replace(container, **payloads))
        return replace(spec, task_template=changed)

    # The empty swarm has no secrets or configs. Check the form of the references, with names in
    # place of the missing ids, and then create the service without the references.
    secrets = tuple(
        replace(reference, secret_id=reference.secret_name) for reference in container.secrets
    )
    configs = tuple(
        replace(reference, config_id=reference.config_name) for reference in container.configs
    )
    payload_refs.check_form(with_payloads(secrets=secrets, configs=configs))
    return service.create(RequestID(spec.name), with_payloads(secrets=(), configs=()), "")
