"""Recognizes the updates that the role `operate` may make: scaling and restarts.  Pure."""

import msgspec
from msgspec.structs import replace

from swarmd.api.access.known_fields import without_empty
from swarmd.model.payload import payload_ids, with_ids
from swarmd.model.sameness import in_one_order
from swarmd.model.spec import EndpointSpec, Replicated, ServiceMode, ServiceSpec
from swarmd.wire.service import with_defaults


def is_routine(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether only the replicas differ, or tasks restart with the newest secrets and configs."""
    return old.mode.kind is new.mode.kind and _normalize(old) == _normalize(new)


def _normalize(spec: ServiceSpec) -> object:
    """Return the spec as JSON, without the parts that a routine update may change."""
    spec = in_one_order(with_ids(with_defaults(spec), dict.fromkeys(payload_ids(spec), "")))
    template = spec.task_template
    endpoint = spec.endpoint_spec or EndpointSpec()
    # A client's spec has only what the client knows of a network.
    networks = tuple(
        replace(network, node_local=None, is_encrypted=False) for network in template.networks
    )
    comparable = replace(
        spec,
        mode=ServiceMode(replicated=Replicated()) if spec.mode.replicated else spec.mode,
        task_template=replace(template, force_update=0, networks=networks),
        endpoint_spec=replace(endpoint, mode=endpoint.mode or "vip"),
        reads_traefik=False,
    )
    return without_empty(msgspec.to_builtins(comparable))
