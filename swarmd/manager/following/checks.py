"""Decides when a registry is asked about a followed tag, and what its answer changes.

A service *follows* its image's tag if it is to be updated whenever the tag points to a new digest.
Its `Following` record is called `state` here.  The tag is checked on a schedule, and an update may
begin only in the *window*, the hour after a scheduled time.  A digest is *rejected* once the
service was rolled back from it, and *offered* while it is a candidate for an update.

A check that finds nothing new writes nothing.  So a new leader cannot know whether the last check
was made, and repeats it if its window is still open.  This module does no I/O.
"""

from msgspec.structs import replace

from swarmd.dispatcher.swarm_logins import repository_of
from swarmd.manager.following.manifests import Comparison, Indexes, add_manifests, drop_unused
from swarmd.model.cluster import HOUR
from swarmd.model.names import short_image, tag_of
from swarmd.model.reason import Cause, Reason
from swarmd.model.scheduling.schedule import backup_schedule
from swarmd.model.service import Following, Service
from swarmd.model.settings import FOLLOW_IMAGE, updates_image
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.ports.registries import RegistryError
from swarmd.store.entry import Change, PutService
from swarmd.store.view import View

MINUTE = 60 * SECOND
#: An update begins only this soon after its scheduled time, which may be a maintenance window.
WINDOW = HOUR
_RETRY_INTERVAL = 10 * MINUTE
#: Bounds for a registry's `Retry-After`.
_MIN_PAUSE = MINUTE
_MAX_PAUSE = 24 * HOUR
_MAX_DIGESTS = 20


def is_followed(view: View, service: Service) -> bool:
    """Whether the service follows its tag."""
    return bool(view.spec(service).labels.get(FOLLOW_IMAGE))


def expand_tag(tag: str) -> str:
    """Return the tag as `HOST/REPOSITORY:TAG`, which all its spellings share."""
    return f"{repository_of(tag)}:{tag.rpartition(':')[2]}" if tag else ""


def put_state(service: Service, state: Following | None, news: str = "") -> list[Change]:
    """Return the change that stores the state, if it differs.  `news` goes into the history."""
    if state == service.following:
        return []
    reason = Reason(Cause.IMAGE, news) if news else None
    return [PutService(record=replace(service, following=state), reason=reason)]


def append_digests(digests: tuple[str, ...], *added: str) -> tuple[str, ...]:
    """Put digests at the end of a bounded list."""
    others = [digest for digest in digests if digest not in added]
    return (*others, *added)[-_MAX_DIGESTS:]


def track_spec(view: View, service: Service, now: Timestamp) -> list[Change]:
    """Bring the state in line with the service's spec, whoever has changed the spec.

    A return to an earlier image rejects the later ones.  That one rule covers failed updates,
    aborted canaries, and rollbacks of the service or its stack.
    """
    if not is_followed(view, service):
        return put_state(service, None)
    current = view.current(service)
    tag = tag_of(current.spec.image)
    schedule = current.spec.labels[FOLLOW_IMAGE]
    epoch = view.cluster.begun_at if view.cluster else 0
    fresh = Following(tag=tag, schedule=schedule, since=now, epoch=epoch)
    state = service.following or fresh
    digest = current.image_digest
    if state.epoch != epoch:
        # After a restore or recovery the records may lack a rollback, so hold updates back.
        state = replace(state.without_offer(), epoch=epoch, latest="", is_held=True)
    if (state.tag, state.schedule) != (tag, schedule):
        state = replace(
            fresh,
            deployed=state.deployed,
            rejected=state.rejected,
            is_watched=state.is_watched,
            is_held=state.is_held,
            manifests=state.manifests,
        )
    is_resolved = digest or not current.is_untried
    is_recorded = state.deployed[-1:] == (digest,)
    if is_recorded or not is_resolved:
        return put_state(service, state)
    position = state.deployed.index(digest) if digest in state.deployed else len(state.deployed)
    undone = tuple(filter(None, state.deployed[position + 1 :]))
    state = replace(
        state.without_offer(),
        deployed=append_digests(state.deployed[:position], digest),
        rejected=append_digests(tuple(old for old in state.rejected if old != digest), *undone),
        is_watched=False,
    )
    return put_state(service, state, _describe_rejection(undone[-1]) if undone else "")


def _describe_rejection(digest: str) -> str:
    return f"image {short_image(digest)} was taken back, and is not tried again"


def _find_open_window(view: View, service: Service, state: Following, now: Timestamp) -> Timestamp:
    """Return the scheduled time whose window is open, or 0 if there is none."""
    schedule = backup_schedule(view.spec(service).labels, FOLLOW_IMAGE)
    due_at = schedule.last_due(now) if schedule else 0
    return due_at if due_at > max(state.since, now - WINDOW) else 0


def is_due(view: View, service: Service, checked_at: Timestamp, now: Timestamp) -> bool:
    """Whether to ask the registry.  `checked_at` is when this leader last did, or 0.

    A new setting is checked at once, so that a missing login shows before the first scheduled
    check.
    """
    state = service.following
    if state is None or not state.tag or service.is_stopped or now < state.retry_at:
        return False
    was_never_checked = not (state.latest or state.problem)
    if state.retry_at or was_never_checked:
        return True
    if state.problem and now - checked_at >= _RETRY_INTERVAL:
        return True
    return _find_open_window(view, service, state, now) > checked_at


def record_digest(
    view: View, service: Service, digest: str, now: Timestamp, indexes: Indexes | None = None
) -> list[Change]:
    """Store the digest that the tag points to.  Within a window, a new image becomes an update."""
    old = service.following
    assert old is not None
    with_manifests = add_manifests(view, service, old, digest, indexes or {})
    comparison = Comparison(view, service, with_manifests)
    state = replace(
        drop_unused(with_manifests, digest), latest=digest, problem="", retry_at=0, is_held=False
    )
    news = f"{old.tag} can be checked again" if old.problem else ""
    if comparison.is_same(digest, view.current(service).image_digest) or digest in old.rejected:
        return put_state(service, state.without_offer(), news)
    has_moved = not comparison.is_same(digest, old.latest)
    # If the tag has not moved, and its image was deployed but does not run now, then a user has
    # gone back to an older image.
    was_abandoned = not (has_moved or old.is_offered) and comparison.is_among(digest, old.deployed)
    if was_abandoned or comparison.is_among(digest, old.rejected):
        state = replace(state.without_offer(), rejected=append_digests(old.rejected, digest))
        return put_state(service, state, _describe_rejection(digest))
    if has_moved:
        news = f"{old.tag} has the new image {short_image(digest)}"
    if has_moved or not updates_image(view.spec(service).labels):
        state = replace(state, obstacle="")
    if old.is_held and not (old.latest and has_moved):
        return put_state(service, replace(state, is_offered=True, is_held=True), news)
    if obstacle := comparison.explain_obstacle(digest):
        return put_state(
            service, replace(state, is_offered=True, pending_since=0, obstacle=obstacle), news
        )
    due_at = _find_open_window(view, service, old, now)
    if due_at and updates_image(view.spec(service).labels) and not old.pending_since:
        # A backup that the same minute's schedule has queued need not be made twice.
        state = replace(state, pending_since=max(due_at, now - MINUTE))
    return put_state(service, replace(state, is_offered=True), news)


def record_error(service: Service, error: RegistryError, now: Timestamp) -> list[Change]:
    """Store why the registry gave no digest, and how long it asks clients to wait."""
    old = service.following
    retry_at = 0
    assert old is not None
    if error.retry_after_s is not None:
        requested_pause = int(error.retry_after_s * SECOND)
        retry_at = now + min(max(requested_pause, _MIN_PAUSE), _MAX_PAUSE)
    news = "" if old.problem else f"{old.tag} could not be checked: {error}"
    return put_state(
        service, replace(old, problem=str(error) or "no answer", retry_at=retry_at), news
    )
