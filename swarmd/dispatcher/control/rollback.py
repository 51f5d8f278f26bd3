"""Rollback: returns to an earlier version, on a user's request or when an update fails.

A user's rollback goes to the previous spec, as in Docker, and an automatic one to the last good
version.  The tasks are then replaced as in any update (`update`), by the rollback config of the
spec that is in force again.  A rollback is never rolled back itself.

Source: swarmkit orchestrator/update/updater.go (rollbackUpdate), manager/controlapi/service.go.
"""

import msgspec

from swarmd.dispatcher.control.jobs import updated_job
from swarmd.dispatcher.control.logins import login_for, registry_for, with_other_logins
from swarmd.dispatcher.control.published import taken_port, taken_route
from swarmd.dispatcher.control.revisions import outdated
from swarmd.dispatcher.control.versions import missing
from swarmd.dispatcher.scheduler.readiness import cycle_problem
from swarmd.model.autoscale import policy_of
from swarmd.model.names import registry_of
from swarmd.model.routes import reads_traefik
from swarmd.model.sameness import is_same_work
from swarmd.model.service import Service, StoredSpec, UpdateState, UpdateStatus
from swarmd.model.storage.migration import explain_empty_start
from swarmd.ports import Timestamp
from swarmd.store.view import View

BY_REQUEST = "manually requested rollback"


def rolled_back(
    view: View, service: Service, to: StoredSpec, now: Timestamp, *, message: str, is_manual: bool
) -> Service:
    """The service rolled back to one of its versions, with the newest login for its registry.

    After a user's rollback the spec that it had becomes the previous one, so that a second rollback
    brings it back; a spec that failed by itself does not.
    """
    registry = registry_of(to.spec.image)
    if not (auth := login_for(view, service, registry)):
        auth, registry = service.registry_auth, registry_for(view, service)
    job = updated_job(view, service, to.spec, now, is_rollback=True)
    is_same = is_same_work(view.spec(service), to.spec)
    status = UpdateStatus(state=UpdateState.ROLLBACK_STARTED, started_at=now, message=message)
    changed = msgspec.structs.replace(
        service,
        spec_version=to.version,
        previous_spec_version=service.spec_version if is_manual else None,
        registry_auth=auth,
        registry=registry,
        previous_registry_auth=service.registry_auth if is_manual else None,
        previous_registry=service.registry if is_manual else "",
        # A job's tasks are not replaced: they run again, or go on.
        update_status=None if job else status,
        job=job,
        scaling=service.scaling if policy_of(to.spec) else None,
        # The older secrets and configs are part of the restored version.
        declined=tuple(dict.fromkeys(new.id for new in outdated(view, to.spec).values())),
        # Undoing only the leader's own change must not conflict with a client's update either.
        client_version=service.client_version if is_same and not is_manual else None,
    )
    return with_other_logins(view, changed, registry)


def obstacle(view: View, service: Service, to: StoredSpec | None) -> str:
    """Why a service cannot go back to one of its versions; empty if it can."""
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
