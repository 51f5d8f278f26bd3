"""Makes services follow the name of a secret or config to its newest revision.

Secrets and configs, together called *payloads*, can get new data under the same name.  Each state
of the data is a *revision*, which is a record with an id of its own.

A spec refers to one revision of a secret or config by id.  When the name gets new data, each
service with an older revision gets a new spec version that refers to the new one.  That starts a
normal rolling update, and the old spec becomes the previous one.  If a client's update is running
or paused, a rollback undoes that update too.

`docker stack deploy` changes configs first and services after.  So the leader gives clients some
time to update the services themselves, which makes one update instead of two.  What the leader does
here never makes a client's update fail, because a client only has to have seen
`Service.client_version`.

A service may keep an older revision on purpose, above all when it is rolled back.  Then it has
*declined* the newest, and is left alone until a newer one comes.

The main functions:

    renew       the leader's pass: waits for the grace period, then updates one service
    renewed     builds the writes of such an update, without any waiting
    choose      for a client's create or update: decides which revisions its spec gets
    unused      when specs are deleted: deletes the older revisions that no spec needs any more
    outdated    finds the revisions in a spec that are no longer the newest
"""

from collections.abc import Iterable, Mapping

import msgspec

from swarmd.dispatcher.control.reasons import because
from swarmd.dispatcher.control.step import Step
from swarmd.dispatcher.control.versions import successor
from swarmd.model.ids import PROPOSED
from swarmd.model.payload import Payload, has_payloads, payload_ids, payload_references, with_ids
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service, UpdateState
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutService, PutSpec
from swarmd.store.find import find_newest
from swarmd.store.rows import spec_key
from swarmd.store.view import View

#: The time that clients get to update the services themselves, counted from the newest revision.
GRACE = 10 * SECOND
#: Each new revision starts `GRACE` again, so a steady stream of them could put the update off for
#: ever.  This is the longest wait, counted from the first revision that no service has got yet.
LONGEST_GRACE = 60 * SECOND


def renew(view: View, service: Service, now: Timestamp) -> Step:
    """Update a service to the newest revisions, after a grace period for clients."""
    spec = view.spec(service)
    newer_revisions = {
        old: new for old, new in outdated(view, spec).items() if new.id not in service.declined
    }
    if not newer_revisions:
        return Step()
    newest_at = max(new.meta.created_at for new in newer_revisions.values())
    oldest_at = min(new.ahead_since or new.meta.created_at for new in newer_revisions.values())
    due = min(newest_at + GRACE, oldest_at + LONGEST_GRACE)
    if service.meta.spec_version == PROPOSED:
        due = max(due, now + SECOND)  # a client's update is on its way into the log
    if now < due:
        return Step(wake_at=due)
    changes = renewed(view, service, newer_revisions, now)
    return Step(changes=because(Reason(Cause.NEW_REVISION), changes))


def renewed(
    view: View, service: Service, newer: Mapping[str, Payload], now: Timestamp = 0
) -> tuple[Change, ...]:
    """Return the changes that update a service to the `newer` revisions, if there are any.

    `newer` maps the id of each outdated revision to its replacement, as `outdated` returns it.
    """
    if not newer:
        return ()
    ids = {old: new.id for old, new in newer.items()}
    stored = successor(view, service, with_ids(view.spec(service), ids))
    changed = msgspec.structs.replace(
        service,
        spec_version=stored.version,
        # The new update starts without a status.  Only if a user has paused the former update does
        # `kept_pause` return one, so that the new update is paused too.
        update_status=service.update_status and service.update_status.kept_pause(now or view.time),
        # This is not a client's change, so a client that read the service before it has no conflict.
        client_version=service.seen_version,
    )
    if not _is_updating(service):
        changed = msgspec.structs.replace(
            changed,
            previous_spec_version=service.spec_version,
            previous_registry_auth=service.registry_auth,
            previous_registry=service.registry,
        )
    return PutSpec(record=stored), PutService(record=changed)


def _is_updating(service: Service) -> bool:
    """Return whether the update to the current spec is unfinished, so the previous spec must stay."""
    status = service.update_status
    return (
        service.previous_spec_version is not None
        and status is not None
        and status.state in (UpdateState.UPDATING, UpdateState.PAUSED)
    )


def ahead_since(view: View, newest: Payload, now: Timestamp) -> Timestamp:
    """Return the `ahead_since` field for a new revision, which is about to replace `newest`.

    The field says since when the name has had newer data than any service uses, and `LONGEST_GRACE`
    counts from it.  If a service uses `newest`, that time begins now.  Otherwise it began with
    `newest` or even earlier, and the new revision inherits it.
    """
    if view.users(newest.id):
        return now
    return newest.ahead_since or newest.meta.created_at


class Chosen(msgspec.Struct, frozen=True, kw_only=True):
    """A client's spec with its revisions resolved, and the newer ones that it declined."""

    spec: ServiceSpec
    #: the ids of the declined revisions, for `Service.declined`
    declined: tuple[str, ...]


def choose(
    view: View, spec: ServiceSpec, service: Service | None, seen: int, now: Timestamp
) -> Chosen:
    """Resolve which revisions of secrets and configs a client's `spec` should use.

    `service` is the current record (None if new); `seen` is the version that the client read.  A
    client that names an older revision because it read before the newest existed gets the newest,
    even if the older one is gone.  A client that switches to an older revision long after the
    newest was created gets the older one.
    """
    if not has_payloads(spec):
        return Chosen(spec=spec, declined=())
    current_ids: tuple[str, ...] = ()
    declined: tuple[str, ...] = ()
    has_read_stale_spec = False
    if service is not None:
        current_ids = payload_ids(view.spec(service))
        declined = service.declined
        has_read_stale_spec = seen < service.meta.spec_version
    new_ids = _resolve_deleted(view, spec)
    still_declined: list[str] = []
    for old_id, newest in outdated(view, spec).items():
        is_deliberate = (
            old_id not in current_ids
            and not has_read_stale_spec
            and newest.meta.created_at + LONGEST_GRACE < now
        )
        if newest.id in declined or is_deliberate:
            still_declined.append(newest.id)
        else:
            new_ids[old_id] = newest.id
    return Chosen(spec=with_ids(spec, new_ids), declined=tuple(dict.fromkeys(still_declined)))


def _resolve_deleted(view: View, spec: ServiceSpec) -> dict[str, str]:
    """Map the ids of the spec's deleted secrets and configs to the newest of the same name."""
    new_ids: dict[str, str] = {}
    for reference in payload_references(spec.task_template.container_spec):
        if view.secret(reference.id) is None and view.config(reference.id) is None:
            newest = find_newest(view, Kind(reference.kind), reference.name)
            if newest is not None:
                new_ids[reference.id] = newest.id
    return new_ids


def unused(before: View, after: View, deletes: Iterable[Delete]) -> list[Change]:
    """Return deletions of the older revisions that only the specs in `deletes` referred to."""
    referenced: dict[str, None] = {}
    for delete in deletes:
        stored = before.stored_spec(*spec_key(delete.id)) if delete.kind is Kind.SPEC else None
        if stored is not None:
            referenced.update(dict.fromkeys(payload_ids(stored.spec)))
    changes: list[Change] = []
    for payload_id in referenced:
        secret = after.secret(payload_id)
        config = after.config(payload_id)
        for kind, payload in ((Kind.SECRET, secret), (Kind.CONFIG, config)):
            if payload is None or after.users(payload_id) or after.newest(payload) == payload:
                continue
            changes.append(Delete(kind=kind, id=payload_id, reason=Reason(Cause.UNUSED)))
    return changes


def outdated(view: View, spec: ServiceSpec) -> dict[str, Payload]:
    """Map each outdated revision in the spec to the newest revision of the same name."""
    newer_revisions: dict[str, Payload] = {}
    for payload_id in payload_ids(spec):
        payload = view.secret(payload_id) or view.config(payload_id)
        if payload is not None and (newest := view.newest(payload)).id != payload_id:
            newer_revisions[payload_id] = newest
    return newer_revisions
