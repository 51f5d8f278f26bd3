"""Puts the guards of routes and the addresses of ports back into a spec that omits them.

Only an explicit value opens: `0.0.0.0/0` for an allow-list, `none` for a password or forward auth,
and `0.0.0.0` for a port.  The last two are not stored, because a spec without them means the same.
`stacks.kept_protection` applies this to the specs of clients, and `dispatcher.control.kept_settings`
to rollbacks.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.lib.advice import Advice, NextStep
from swarmd.model.networking.port_addresses import (
    ALL_ADDRESSES,
    LOOPBACK,
    Addresses,
    Key,
    find_omitted_addresses,
    format_entry,
    map_addresses,
    split_open_entries,
    with_addresses,
)
from swarmd.model.routing import routes
from swarmd.model.routing.route_guards import (
    NO_GUARD,
    OPEN_VALUES,
    find_bypasses,
    find_lost_middlewares,
    list_own_guards,
)
from swarmd.model.settings import PUBLISH_ON
from swarmd.model.spec import ServiceSpec

#: The labels that are kept together with a guard.
_COMPANIONS = {
    routes.ALLOW: (routes.BYPASS_PORTS,),
    routes.AUTH: (routes.BYPASS_PORTS,),
    routes.FORWARD_AUTH: (routes.BYPASS_PORTS, routes.FORWARD_AUTH_HEADERS),
}


class Openings(NamedTuple):
    """The guards and ports that a client has opened by a value that is not stored."""

    guards: frozenset[str] = frozenset()
    ports: frozenset[Key] = frozenset()


class Inherited(NamedTuple):
    """What comes to a service with the routes and ports that were another's, as after a rename."""

    #: the specs that had the routes
    predecessors: Sequence[ServiceSpec] = ()
    #: the addresses of those ports that had any
    addresses: Mapping[Key, Addresses] = {}


_NOTHING_INHERITED = Inherited()


def take_openings(
    sent: ServiceSpec, open_ports: str = "", *, has_secret_named_none: bool = False
) -> tuple[ServiceSpec, Openings]:
    """Return the spec without the values that only open, and what they open.

    `open_ports` has further entries such as `0.0.0.0:5432`.
    """
    guards = {label for label in OPEN_VALUES if sent.labels.get(label) == NO_GUARD} - {routes.ALLOW}
    if has_secret_named_none:
        guards.discard(routes.AUTH)
    labels = {label: text for label, text in sent.labels.items() if label not in guards}
    limits, ports = split_open_entries(labels.get(PUBLISH_ON, ""))
    if ports and limits:
        labels[PUBLISH_ON] = limits
    elif ports:
        del labels[PUBLISH_ON]
    _, further_ports = split_open_entries(open_ports)
    spec = sent if labels == sent.labels else replace(sent, labels=labels)
    return spec, Openings(frozenset(guards), frozenset(ports | further_ports))


def find_omitted_guards(
    former: ServiceSpec, spec: ServiceSpec, openings: Openings
) -> dict[str, str]:
    """Return the labels with which `spec` keeps the guards of `former`."""
    omitted = list_own_guards(former.labels) - spec.labels.keys() - openings.guards
    return {
        label: former.labels[label]
        for guard in sorted(omitted)
        for label in (guard, *_COMPANIONS[guard])
        if label in former.labels and label not in spec.labels
    }


def keep_access(
    stored: ServiceSpec | None, spec: ServiceSpec, openings: Openings, inherited: Inherited
) -> ServiceSpec:
    """Return the spec with the guards and addresses that it omits.  Those of `stored` come first."""
    for former in _list_formers(stored, inherited):
        if labels := find_omitted_guards(former, spec, openings):
            spec = replace(spec, labels={**spec.labels, **labels})
    own_addresses = map_addresses(spec)
    omitted = {key: limit for key, limit in inherited.addresses.items() if not own_addresses[key]}
    if stored:
        omitted |= find_omitted_addresses(stored, spec)
    limits = {key: omitted[key] for key in omitted.keys() - openings.ports}
    return _limit_ports(stored, spec, limits)


def _list_formers(stored: ServiceSpec | None, inherited: Inherited) -> list[ServiceSpec]:
    return [stored, *inherited.predecessors] if stored else list(inherited.predecessors)


def restore_access(
    current: ServiceSpec | None, target: ServiceSpec, inherited: Inherited = _NOTHING_INHERITED
) -> ServiceSpec:
    """Return the spec that a rollback from `current` to `target` stores, which opens nothing.

    A rollback must not be refused, so a port that would newly bypass a guard is limited to the
    loopback.
    """
    formers = _list_formers(current, inherited)
    guards = {label for former in formers for label in list_own_guards(former.labels)}
    spec = target
    # The target's label may be empty, or admit everybody.
    if void := (guards & spec.labels.keys()) - list_own_guards(spec.labels):
        labels = {label: text for label, text in spec.labels.items() if label not in void}
        spec = replace(spec, labels=labels)
    spec = keep_access(current, spec, Openings(), inherited)
    for former in formers:
        spec = _keep_middlewares(former, spec)
    if not formers:
        return spec
    present_bypasses = {key for former in formers for key in find_bypasses(former)}
    limits = {key: (LOOPBACK,) for key in find_bypasses(spec) if key not in present_bypasses}
    return _limit_ports(current, spec, limits)


def _keep_middlewares(former: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with the middlewares of Traefik that `former` has, if it would lose a guard."""
    if not find_lost_middlewares(former, spec):
        return spec
    labels = {
        label: text
        for label, text in former.labels.items()
        if label.lower().startswith("traefik.http.") and ".middlewares" in label.lower()
    }
    completed = replace(spec, labels={**spec.labels, **labels})
    if not find_lost_middlewares(former, completed):
        return completed
    # The routers differ, so only the former ones lead through the middlewares.
    own = {label: text for label, text in spec.labels.items() if not _is_routing(label)}
    routing = {label: text for label, text in former.labels.items() if _is_routing(label)}
    return replace(spec, labels=own | routing, reads_traefik=True)


def _is_routing(label: str) -> bool:
    return label in (routes.ROUTE, routes.REDIRECT_FROM) or label.lower().startswith("traefik.")


def _limit_ports(
    stored: ServiceSpec | None, spec: ServiceSpec, limits: Mapping[Key, Addresses]
) -> ServiceSpec:
    if not limits:
        return spec
    label = with_addresses(spec, limits, stored.labels.get(PUBLISH_ON, "") if stored else "")
    return replace(spec, labels={**spec.labels, PUBLISH_ON: label})


def describe_kept_access(requested: ServiceSpec, kept: ServiceSpec) -> Iterator[str]:
    """Yield what stays closed although the requested spec was open, and the values that open it."""
    if requested is kept:
        return
    guards = sorted(list_own_guards(kept.labels) - list_own_guards(requested.labels))
    if guards and routes.routes_of(kept):
        cause = f"the routes of {kept.name} stay guarded by {', '.join(guards)}"
        values = ", ".join(f'`{label}: "{OPEN_VALUES[label]}"`' for label in guards)
        yield str(Advice(cause, [NextStep(f"to open them, add {values} to deploy.labels")]))
    if middlewares := find_lost_middlewares(kept, requested):
        names = ", ".join(f"{name:.80}" for name in middlewares)
        yield f"the routes of {kept.name} stay guarded by the middleware {names}"
    requested_addresses = map_addresses(requested)
    limits = {
        key: addresses
        for key, addresses in map_addresses(kept).items()
        if addresses != requested_addresses[key]
    }
    if limits:
        key = min(limits)
        others = (
            f", and {len(limits) - 1} more ports keep their addresses"
            if limits.keys() - {key}
            else ""
        )
        cause = f"{key} of {kept.name} answers only on {', '.join(limits[key])}{others}"
        step = NextStep(
            f"to open it, publish it on {ALL_ADDRESSES}. For the docker command, add "
            f'`{PUBLISH_ON}: "{format_entry(ALL_ADDRESSES, key)}"` to deploy.labels'
        )
        yield str(Advice(cause, [step]))
