"""Returns a service to an earlier version, on a user's request or when an update fails.

A user's rollback goes to the previous spec, as in Docker, and an automatic one to the *last good*
version, which is the one that was last seen to work.  The tasks are then replaced as in any update
(`update`), by the rollback config of the spec that is in force again.  A rollback is never rolled
back itself.

Everything that rolls back automatically asks `judge_rollback` first: a failure action, an atomic
deployment, the evaluation of a canary or of a new version's HTTP responses (its *answers*), and an
automatic image update.

Source: swarmkit orchestrator/update/updater.go (rollbackUpdate), manager/controlapi/service.go.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from swarmd.dispatcher.control.database_clients import list_waiters
from swarmd.dispatcher.control.jobs import updated_job
from swarmd.dispatcher.control.kept_settings import restore_version
from swarmd.dispatcher.control.logins import login_for, registry_for, with_other_logins
from swarmd.dispatcher.control.migrations import (
    describe_network_risk,
    describe_service_risk,
    describe_stack_risk,
    list_data_warnings,
    to_warning,
)
from swarmd.dispatcher.control.published import taken_port, taken_route
from swarmd.dispatcher.control.revisions import outdated
from swarmd.dispatcher.control.slots import current_tasks
from swarmd.dispatcher.control.versions import asks_for_rollbacks, missing, way_back
from swarmd.dispatcher.scheduler.readiness import cycle_problem
from swarmd.model.deployment.project import is_compose
from swarmd.model.deployment.rollout import AUTO_ROLLBACK
from swarmd.model.names import NAMESPACE_LABEL, registry_of
from swarmd.model.routing.routes import reads_traefik
from swarmd.model.sameness import is_same_work
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.service import (
    Failure,
    Service,
    StoredSpec,
    UpdateState,
    UpdateStatus,
    with_warning,
)
from swarmd.model.storage.migration import explain_empty_start
from swarmd.ports import Timestamp
from swarmd.store.entry import PutSpec
from swarmd.store.saves import advise_undo
from swarmd.store.view import View

BY_REQUEST = "manually requested rollback"
#: The advice in the message of a rollback that no failure action has asked for.
HOW_TO_KEEP = f"to turn such rollbacks off, add the label {AUTO_ROLLBACK}=no"


class Ruling(NamedTuple):
    """Whether an automatic rollback takes place."""

    #: why the service is not rolled back, as a clause; empty if it is
    objection: str = ""
    #: the warning about its data, if the service is rolled back
    warning: str = ""
    #: the target version, if the service is rolled back alone and not with its stack
    to: StoredSpec | None = None

    def annotate(self, failure: Failure) -> Failure:
        """Return the failure with the objection or the warning added to its cause."""
        note = f"not rolled back, because {self.objection}" if self.objection else self.warning
        return (
            msgspec.structs.replace(failure, cause=f"{failure.cause}; {note}") if note else failure
        )


def judge_rollback(
    view: View, service: Service, restored: Sequence[StoredSpec] | None = None, *, is_guarded: bool
) -> Ruling:
    """Decide whether a service is rolled back automatically, and whether with a warning.

    A service is not rolled back if a new image may have migrated its data or a database that it
    uses, unless its failure action asks for rollbacks.  Even then its own data stays with the new
    image if it belongs to a Compose project, or if `is_guarded` is set.  A rollback is guarded if
    that failure action has not caused it, or if bad HTTP responses are the only evidence for it.

    If the whole stack is rolled back, `restored` has the versions that its services would get.
    Then only the risk to the data is checked, because such a rollback also restores the networks,
    secrets and configs that those versions need.
    """
    target = None
    if restored is not None:
        risk = describe_stack_risk(view, service, restored)
        former = next((stored for stored in restored if stored.service_id == service.id), None)
    else:
        former = target = way_back(view, service)
        objection = obstacle(view, service, target) or _describe_untried(view, service, target)
        if objection:
            return Ruling(objection=objection)
        assert target is not None, "that is an obstacle"
        risk = describe_service_risk(view, service, target)
    spec = view.spec(service)
    is_asked = asks_for_rollbacks(spec)
    is_forbidden = bool(risk) and (is_guarded or is_compose(spec) or not is_asked)
    if former and not risk:
        risk = describe_network_risk(view, service, former)
        is_forbidden = bool(risk) and not (is_asked or _is_asked_by_waiters(view, service))
    undo_advice = advise_undo(view, spec.labels.get(NAMESPACE_LABEL, ""))
    if is_forbidden:
        advice = ". Correct the cause and deploy again"
        if undo_advice:
            advice += ", or roll back with or without the data"
        else:
            advice += ": the former image may need a backup"
        return Ruling(objection=risk + advice if target else risk)
    warning = to_warning(risk, undo_advice) if risk else ""
    return Ruling(warning=warning, to=target)


def _is_asked_by_waiters(view: View, job: Service) -> bool:
    """Whether this is a migration, and all services that wait for it ask for rollbacks."""
    waiters = list_waiters(view, job)
    return bool(waiters) and all(map(asks_for_rollbacks, waiters))


def _describe_untried(view: View, service: Service, to: StoredSpec | None) -> str:
    """Explain why going back to a spec that never worked would make things worse, or return ""."""
    if to is None or not to.is_untried:
        return ""
    if view.current(service).proven_at:
        return "the previous spec has never worked, and this one has"
    has_running_task = any(
        task.is_wanted and task.is_running for task in current_tasks(view, service)
    )
    if has_running_task and not view.spec(service).runs_to_completion:
        return "the previous spec has never worked, and some tasks of this one do"
    return ""


def go_back(
    view: View, service: Service, to: StoredSpec, now: Timestamp, *, message: str, is_manual: bool
) -> tuple[list[PutSpec], Service]:
    """Roll a service back like `rolled_back`, but keep the settings that a rollback must not undo.

    `kept_settings` says which settings those are.  Keeping them may need a new spec version.  The
    result is a list with that version, if any, and the service.  Commit the list first.
    """
    changed = rolled_back(view, service, to, now, message=message, is_manual=is_manual)
    restored = restore_version(view, service, to)
    if restored is to:
        return [], changed
    changed = msgspec.structs.replace(changed, spec_version=restored.version)
    return [PutSpec(record=restored)], changed


def rolled_back(
    view: View, service: Service, to: StoredSpec, now: Timestamp, *, message: str, is_manual: bool
) -> Service:
    """Return the service rolled back to one of its versions, with the newest login for its registry.

    After a user's rollback, the spec that the service had becomes the previous one, so that a
    second rollback brings it back.  After an automatic rollback it does not.  The status message
    warns of migrated data.
    """
    registry = registry_of(to.spec.image)
    auth = login_for(view, service, registry)
    if not auth:
        auth = service.registry_auth
        registry = registry_for(view, service)
    job = updated_job(view, service, to.spec, now, is_rollback=True)
    is_same = is_same_work(view.spec(service), to.spec)
    message = with_warning(message, "".join(list_data_warnings(view, service, to)))
    status = UpdateStatus(state=UpdateState.ROLLBACK_STARTED, started_at=now, message=message)
    changed = msgspec.structs.replace(
        service,
        spec_version=to.version,
        previous_spec_version=service.spec_version if is_manual else None,
        registry_auth=auth,
        registry=registry,
        previous_registry_auth=service.registry_auth if is_manual else None,
        previous_registry=service.registry if is_manual else "",
        # A job has no rolling update: it starts a new run, or continues the current one.
        update_status=None if job else status,
        job=job,
        scaling=service.scaling if policy_of(to.spec) else None,
        # The older secrets and configs are part of the restored version.
        declined=tuple(dict.fromkeys(new.id for new in outdated(view, to.spec).values())),
        # If the rollback only undoes a change that the leader made, a client that read the service
        # earlier must not get a version conflict.
        client_version=service.client_version if is_same and not is_manual else None,
    )
    return with_other_logins(view, changed, registry)


def obstacle(view: View, service: Service, to: StoredSpec | None) -> str:
    """Explain why a service cannot go back to one of its versions, or return "" if it can."""
    if to is None:
        return "no previous spec is available"
    if removed := missing(view, to.spec):
        target = "previous" if to.version == service.previous_spec_version else "last good"
        return f"the {target} spec needs what was removed: {', '.join(removed)}"
    if to.spec.reads_traefik and not reads_traefik(view.cluster):
        return "that spec has routes from Traefik's labels, which the swarm no longer reads"
    conflict = taken_port(view, service.id, to.spec) or taken_route(view, service.id, to.spec)
    return (
        conflict or cycle_problem(view, to.spec) or explain_empty_start(view.current(service), to)
    )
