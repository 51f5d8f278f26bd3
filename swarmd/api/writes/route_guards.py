"""Refuses the writes that would leave a route open by mistake.

A route sends HTTP requests for a host name to a service. A guard is a label, or one of Traefik's
middlewares, that restricts who may use the route, for example by a password.
"""

from collections.abc import Collection

from swarmd.errors import InvalidArgumentError
from swarmd.explain.hiding import is_hidden_label
from swarmd.lib.advice import NextStep
from swarmd.model.routing import routes
from swarmd.model.routing.kept_access import Openings, find_omitted_guards
from swarmd.model.routing.route_guards import (
    GUARDS,
    OPEN_VALUES,
    describe_dropped_guard,
    describe_ineffective_guards,
    find_bypasses,
    find_lost_middlewares,
    list_dropped_guards,
)
from swarmd.model.spec import ServiceSpec
from swarmd.stacks.predecessors import map_route_predecessors
from swarmd.store.view import View


def check_guards_take_effect(old: ServiceSpec | None, new: ServiceSpec) -> None:
    """Raise InvalidArgumentError if the new spec has a guard that would have no effect.

    A mistake that is stored already passes, so that it does not hold up other changes.
    """
    problems = list(describe_ineffective_guards(new))
    old_problems = set(describe_ineffective_guards(old)) if old and problems else set()
    for problem in problems:
        if problem not in old_problems:
            raise InvalidArgumentError(
                f"the routes of {new.name} would lack a guard, because {problem}"
            )


def check_sent_guards(old: ServiceSpec | None, new: ServiceSpec) -> None:
    """Raise InvalidArgumentError if a guard is newly empty, bypassed or dropped from Traefik's labels.

    Only specs from clients are checked, because a rollback restores what was accepted once.
    """
    _check_empty_guards(old, new)
    bypasses = find_bypasses(new)
    stored_bypasses = find_bypasses(old) if old and bypasses else {}
    for port, problem in bypasses.items():
        if port not in stored_bypasses:
            raise InvalidArgumentError(problem)
    dropped = list_dropped_guards(new)
    already_dropped = set(list_dropped_guards(old)) if old and dropped else set()
    for address, guard in dropped:
        if (address, guard) not in already_dropped:
            raise InvalidArgumentError(describe_dropped_guard(new, address, guard))


def _check_empty_guards(old: ServiceSpec | None, new: ServiceSpec) -> None:
    for label in GUARDS:
        if new.labels.get(label) == "" and not (old and old.labels.get(label) == ""):
            raise InvalidArgumentError(
                f"label {label} is empty, which would admit everybody: give it a value, or set "
                f'its variable. To do without that guard, write "{OPEN_VALUES[label]}"'
            )


def check_guards_are_kept(
    view: View, old: ServiceSpec | None, new: ServiceSpec, openings: Openings
) -> None:
    """Raise InvalidArgumentError if a deployment omits a guard that could not be put back.

    That is a middleware of Traefik, or the guard of a route that joins a service with other routes.
    """
    for route, former in map_route_predecessors(view, new).items():
        omitted = find_omitted_guards(former, new, openings)
        for label in filter(omitted.get, GUARDS):
            raise InvalidArgumentError(
                f"{new.name} gets the route {route.address} of {former.name}, but not its guard"
            ).with_steps(_advise_guarding(former, label), _advise_opening(label))
        _check_middlewares(former, new, openings.guards)
    if old:
        _check_middlewares(old, new, openings.guards)


def _check_middlewares(old: ServiceSpec, new: ServiceSpec, opened: Collection[str]) -> None:
    """A middleware of an unknown kind gives way to any explicit guard."""
    explicit = {*opened, *filter(new.labels.get, GUARDS)}
    for name, kind in find_lost_middlewares(old, new).items():
        is_known = kind in GUARDS
        is_replaced = kind in explicit if is_known else bool(explicit)
        if not is_replaced:
            raise InvalidArgumentError(
                f"the routes of {new.name} would lose a guard that the deployment omits"
            ).with_steps(
                NextStep(
                    f"to keep it, add the middleware {name:.80} to its router in deploy.labels"
                ),
                _advise_opening(kind if is_known else routes.AUTH),
            )


def _advise_guarding(former: ServiceSpec, label: str) -> NextStep:
    if is_hidden_label(label):
        return NextStep(f"to guard all its routes, copy {label} of {former.name} to deploy.labels")
    entry = f'{label}: "{former.labels[label]}"'
    return NextStep(f"to guard all its routes, add `{entry}` to deploy.labels")


def _advise_opening(label: str) -> NextStep:
    return NextStep(f'to do without it, add `{label}: "{OPEN_VALUES[label]}"` to deploy.labels')
