"""The leader's loop that asks registries about followed tags, and writes the decisions.

A service *follows* its image's tag if it is to be updated whenever the tag points to a new digest.
The pure modules `checks` and `updates` decide when to ask and what to change.  This loop makes the
requests, and commits their decisions.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.dispatcher.images import credentials
from swarmd.dispatcher.swarm_logins import header, login_of
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import convert_bugs
from swarmd.manager.following import checks, updates
from swarmd.manager.following.manifests import Indexes, list_unread
from swarmd.manager.following.pulls import Puller
from swarmd.manager.following.releases import Release
from swarmd.model.ids import RequestID, ServiceID
from swarmd.model.names import registry_of
from swarmd.model.service import Following, Service
from swarmd.model.spec import SECOND
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.ports.registries import Manifest, RegistryError
from swarmd.store.entry import Change, Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.tables import Tables
from swarmd.store.view import Contact, View

log = logging.getLogger(__name__)

_POLL_INTERVAL_S: Seconds = 1.0
_LOOKUP_TIMEOUT_S: Seconds = 60.0

_Decide = Callable[[View, Service, Timestamp], Sequence[Change]]


class _Source(NamedTuple):
    """A registry as one account sees it.

    Neither its answers nor its rate limits apply to another account.
    """

    host: str
    #: values of X-Registry-Auth, in the order in which a node tries them
    logins: tuple[str, ...]

    def __repr__(self) -> str:
        return f"_Source({self.host})"


class _Answer(NamedTuple):
    """The digest of a tag, and the indexes that its services had not read yet."""

    digest: str
    indexes: Indexes


class ImageFollower:
    """Follows tags during one leadership term.

    Without a `puller`, each task pulls its image for itself.
    """

    def __init__(
        self, store: Store, ports: Ports, contact: Contact, puller: Puller | None = None
    ) -> None:
        self._store = store
        self._ports = ports
        self._contact = contact
        self._puller = puller
        self._checked_at: dict[ServiceID, Timestamp] = {}
        #: The sources with a request in progress.  Each source gets one request at a time, and a
        #: slow source does not delay the others.
        self._busy_sources: set[_Source] = set()

    async def run(self) -> None:
        """Run until cancelled."""
        bell = Bell()
        with self._store.ringing(Kind.SERVICE, bell.ring):
            async with asyncio.TaskGroup() as group:
                while True:
                    await self._advance_all()
                    if self._puller:
                        self._puller.reconcile(group, self._list_services())
                    now = self._store.now()
                    for source, images in self._collect_due(now).items():
                        self._busy_sources.add(source)
                        group.create_task(self._check(source, images))
                    await asyncio.sleep(_POLL_INTERVAL_S)
                    if self._is_idle():
                        # Schedules name whole minutes.
                        next_minute = now - now % checks.MINUTE + checks.MINUTE
                        delay = min(next_minute - self._store.now(), checks.MINUTE)
                        await bell.wait(max(0, delay) / SECOND)

    async def _advance_all(self) -> None:
        """Advance each service by one step.  The members of a waiting release are checked once."""
        waiting = set[ServiceID]()
        for service in self._list_services():
            state = service.following
            if service.id in waiting and state and not state.is_watched:
                continue
            index_before = self._store.glance().index
            await self._write(service.id, self._advance)
            if state and state.pending_since and self._store.glance().index == index_before:
                members = Release(self._store.glance(), service, state).members
                waiting.update(member.id for member in members)
            await asyncio.sleep(0)

    def _advance(self, view: View, service: Service, now: Timestamp) -> Sequence[Change]:
        pulls = self._puller.collect_results(view) if self._puller else None
        return updates.advance(view, service, now, pulls)

    def _list_services(self) -> list[Service]:
        view = self._store.glance()
        services = view.services().values()
        return [
            service
            for service in services
            if service.following or checks.is_followed(view, service)
        ]

    def _is_idle(self) -> bool:
        is_in_progress = partial(updates.is_in_progress, self._store.glance())
        return not (self._busy_sources or any(map(is_in_progress, self._list_services())))

    def _collect_due(self, now: Timestamp) -> dict[_Source, dict[str, list[Service]]]:
        """Return the services whose check is due, by source and by their image's full name."""
        view = self._store.glance()
        # A time in the future is from before a reset of the clock.
        self._checked_at = {
            service_id: checked_at
            for service_id, checked_at in self._checked_at.items()
            if checked_at <= now and view.service(service_id)
        }
        due: dict[_Source, dict[str, list[Service]]] = {}
        for service in self._list_services():
            if checks.is_due(view, service, self._checked_at.get(service.id, 0), now):
                assert service.following is not None
                image = checks.expand_tag(service.following.tag)
                # While the state lags behind the spec, the spec's login may be for another tag.
                if not checks.track_spec(view, service, now):
                    images = due.setdefault(self._find_source(service), {})
                    images.setdefault(image, []).append(service)
        return {
            source: images for source, images in due.items() if source not in self._busy_sources
        }

    def _find_source(self, service: Service) -> _Source:
        view = self._store.glance()
        image = view.spec(service).image
        logins = (header(self._ports.crypto, login_of(view, image)), credentials(view, service))
        return _Source(registry_of(image), tuple(filter(None, logins)) or ("",))

    def _find_rate_limit(self, source: _Source) -> Following | None:
        """Return the state of a service for which this source's rate limit still applies."""
        for service in self._list_services():
            state = service.following
            if (
                state
                and state.retry_at > self._store.now()
                and self._find_source(service) == source
            ):
                return state
        return None

    async def _check(self, source: _Source, images: Mapping[str, Sequence[Service]]) -> None:
        try:
            for image, services in images.items():
                asked_at = self._store.now()
                answer = self._find_rate_limit(source) or await self._ask(source, image, services)
                for service in services:
                    if await self._write(service.id, partial(_record_answer, service, answer)):
                        self._checked_at[service.id] = asked_at
        finally:
            self._busy_sources.discard(source)

    async def _ask(
        self, source: _Source, image: str, services: Sequence[Service]
    ) -> _Answer | RegistryError:
        registries = self._ports.registries
        repository = image.rpartition(":")[0]
        latest = await self._look_up(source, registries.fetch_digest, image)
        if isinstance(latest, RegistryError):
            return latest
        view = self._store.view()
        indexes = dict[str, Sequence[Manifest]]()
        current = filter(None, (view.service(service.id) for service in services))
        unread = (digest for service in current for digest in list_unread(view, service, latest))
        for digest in dict.fromkeys(unread):
            read = partial(
                self._look_up, source, registries.fetch_manifests, f"{repository}@{digest}"
            )
            index = await read()
            if isinstance(index, RegistryError) and digest != latest and not index.retry_after_s:
                # Registries report a deleted image in many ways, so only a second error counts.
                await asyncio.sleep(_POLL_INTERVAL_S)
                index = await read()
            if not isinstance(index, RegistryError):
                indexes[digest] = index
            elif digest == latest or index.retry_after_s is not None:
                return index
            else:  # a deleted image must not hold up later ones
                indexes[digest] = [Manifest("", digest)]
        return _Answer(latest, indexes)

    async def _look_up[T](
        self, source: _Source, fetch: Callable[[str, str], Awaitable[T]], image: str
    ) -> T | RegistryError:
        """Try each of the source's logins, and return the first result or else the last error."""
        for login in source.logins:
            try:
                async with asyncio.timeout(_LOOKUP_TIMEOUT_S):
                    return await convert_bugs(fetch(image, login), RegistryError, RegistryError)
            except TimeoutError:
                return RegistryError(f"{source.host} did not answer in time")
            except RegistryError as error:
                failure = error
                if error.retry_after_s is not None:
                    break
        return failure

    async def _write(self, service_id: ServiceID, decide: _Decide) -> bool:
        """Store a decision about a service; return False if that has to be tried again."""

        def decide_on(view: View, now: Timestamp) -> Sequence[Change]:
            fork = Tables.of(view)
            service = view.service(service_id)
            fork.contact = self._contact
            return decide(fork, service, now) if service else ()

        try:
            if decide_on(self._store.view(), self._store.now()):
                await self._store.write(
                    Write(request_id=RequestID(""), principal=updates.PRINCIPAL, decide=decide_on)
                )
        except SwarmError as error:
            extra = {"service": service_id, "reason": str(error)}
            log.warning("could not follow an image, trying again", extra=extra)
            return False
        return True


def _record_answer(
    service_at_lookup: Service,
    answer: _Answer | RegistryError | Following,
    view: View,
    service: Service,
    now: Timestamp,
) -> Sequence[Change]:
    """Store a digest, an error, or the rate limit that another service has run into.

    The answer is dropped if the service has another image by now, because that image may be newer
    than the answer.
    """
    before = service_at_lookup.following
    state = service.following
    if not (before and state) or (before.tag, before.deployed) != (state.tag, state.deployed):
        return ()
    if isinstance(answer, Following):
        paused = replace(state, problem=answer.problem, retry_at=answer.retry_at)
        return checks.put_state(service, paused)
    if isinstance(answer, RegistryError):
        return checks.record_error(service, answer, now)
    return checks.record_digest(view, service, answer.digest, now, answer.indexes)
