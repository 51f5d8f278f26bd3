"""Refuses the writes that would leave a route open by mistake.

A route sends HTTP requests for a host name to a service. A guard is a label, or one of Traefik's
middlewares, that restricts who may use the route, for example by a password.
"""

from swarmd.errors import InvalidArgumentError
from swarmd.lib.advice import NextStep
from swarmd.model.routing.route_guards import (
    describe_dropped_guard,
    describe_ineffective_guards,
    list_dropped_guards,
    list_guarding_middlewares,
    list_lost_guards,
    list_lost_middlewares,
)
from swarmd.model.spec import ServiceSpec
from swarmd.stacks.manual_settings import find_deployed_spec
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


def check_traefik_guards(old: ServiceSpec | None, new: ServiceSpec) -> None:
    """Raise InvalidArgumentError if a route would newly lack a guard that Traefik's labels set.

    Only specs from clients are checked, because a rollback restores what was accepted once.
    """
    dropped = list_dropped_guards(new)
    already_dropped = set(list_dropped_guards(old)) if old and dropped else set()
    for address, guard in dropped:
        if (address, guard) not in already_dropped:
            raise InvalidArgumentError(describe_dropped_guard(new, address, guard))


def check_guards_are_kept(view: View, old: ServiceSpec, new: ServiceSpec) -> None:
    """Raise InvalidArgumentError if a deployment would remove a guard that was set by hand."""
    labels = list_lost_guards(old, new)
    middlewares = list_lost_middlewares(old, new)
    if not (labels or middlewares):
        return
    deployed = find_deployed_spec(view, old)
    problem = f"the routes of {new.name} would lose a guard that no recent deployment has set"
    for label in labels:
        if not (deployed and label in deployed.labels) or label in list_lost_guards(old, deployed):
            removal = ("swarmd", "service", "update", "--label-rm", label, new.name)
            raise InvalidArgumentError(problem).with_steps(
                NextStep(f'add `{label}: "{old.labels[label]}"` to deploy.labels'),
                NextStep("do without that guard", removal, "the routes lose it at once"),
            )
    from_files = list_guarding_middlewares(deployed) if deployed else set()
    for name in middlewares:
        if not (deployed and name in from_files) or name in list_lost_middlewares(old, deployed):
            raise InvalidArgumentError(
                f"{problem}: add the middleware {name:.80} to its router in deploy.labels. To do "
                "without that guard, first remove it from the router with `swarmd service update`"
            )
