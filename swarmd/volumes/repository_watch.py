"""The leader notices between two backups that a repository is gone, or that the bucket refuses its keys.

The backup location has one restic repository for the swarm's state, and one for each service.  A
*probe* checks that one of them can be opened.  Its *answer* is the text of the problem, or "" if
there is none.  A probe takes no lock and writes nothing.  The failures are kept in the cluster's
record, which is written only when they change.

An `access` is a string that identifies the location and the secret with its credentials
(`find_access`).  Answers hold only for the access with which they were got, so they are dropped if a
user changes the location or the secret meanwhile.
"""

import asyncio
import heapq
import logging
import math
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.printable import one_line
from swarmd.model.cluster import RepositoryFailures
from swarmd.model.ids import RequestID
from swarmd.model.storage.credentials import is_key_refusal
from swarmd.model.storage.operation import Action
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.store.entry import Change, Kind, PutCluster
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.volumes.repository import (
    find_access,
    find_repository_failures,
    last_good,
    location_of,
    repository_of,
)

log = logging.getLogger(__name__)

#: The time between two rounds of probes.  A failure must become known within a minute, so this,
#: `_CONFIRMATION_DELAY_S` and one probe have to fit into that minute.
_INTERVAL_S: Seconds = 30.0
#: The same for a bucket that answers.  A round makes up to 11 requests, so a day has 1,600 at most,
#: and the smallest known free quota is 2,500.
_BUCKET_INTERVAL_S: Seconds = 600.0
#: The time after which a new failure is probed again, before it is stored.
_CONFIRMATION_DELAY_S: Seconds = 15.0
#: A probe waits as long as a backup does, so that slow storage is not mistaken for lost storage.
_PROBE_TIMEOUT_S: Seconds = 30.0
#: How often a probe also tries the password.  restic spends up to half a CPU second on that, and a
#: twentieth as much on a probe without it.
_PASSWORD_INTERVAL_S: Seconds = 600.0
#: A round probes only a few services, so that its cost does not grow with the swarm.
_SERVICES_PER_ROUND = 3
_MAX_PROBLEM_CHARS = 600
#: This stands for the swarm's state where a service's name is expected.
_STATE = ""


class RepositoryWatch:
    """Probes the backup repositories during one leadership term."""

    def __init__(self, store: Store, ports: Ports) -> None:
        self._store = store
        self._ports = ports
        self._clock = asyncio.get_running_loop().time
        #: when each service's repository was last probed
        self._probed_at: dict[str, Seconds] = {}
        #: the value of `find_access` with which the password last opened the state's repository
        self._opened_access = ""
        #: when the password is tried again
        self._password_due_at: Seconds = -math.inf

    async def run(self) -> None:
        """Run until cancelled."""
        settings_changed = Bell()
        with self._store.ringing(Kind.CLUSTER, settings_changed.ring):
            while True:
                started_at = self._clock()
                await self._run_round()
                if location_of(self._store.glance()):
                    await self._pause(started_at)
                else:
                    await settings_changed.wait()

    async def _pause(self, started_at: Seconds) -> None:
        """Wait for the next round.  Other keys or another location end a bucket's long pause."""
        await asyncio.sleep(max(started_at + _INTERVAL_S - self._clock(), 0))
        while self._clock() < started_at + _BUCKET_INTERVAL_S and self._is_healthy_bucket():  # noqa: ASYNC110
            await asyncio.sleep(_INTERVAL_S)

    def _is_healthy_bucket(self) -> bool:
        view = self._store.glance()
        has_opened = find_access(view) == self._opened_access
        is_failing = _STATE in find_repository_failures(view)
        return location_of(view).startswith("s3:") and has_opened and not is_failing

    async def _run_round(self) -> None:
        view = self._store.view()
        used = _list_used_repositories(view)
        answers = await self._probe_and_confirm(view, used) if used else {}
        # Try the decision first, so that no write is queued in the usual case that nothing is new.
        # The write then decides again, on the state that it finds.
        if not _plan_failure_update(self._store.glance(), find_access(view), answers):
            return
        write = Write(
            request_id=RequestID(""),
            principal="repository probes",
            decide=lambda current, _: _plan_failure_update(current, find_access(view), answers),
        )
        try:
            await self._store.write(write)
        except SwarmError as error:  # the next round finds the same
            log.info("could not store the state of the repositories", extra={"reason": str(error)})

    async def _probe_and_confirm(self, view: View, used_repositories: set[str]) -> dict[str, str]:
        """Probe some repositories, and return the problem of each, or "" for one that works.

        A new problem counts only if a second probe fails too.
        """
        known_failures = find_repository_failures(view)
        services = self._choose_services(used_repositories - {_STATE}, known_failures)
        started_at = self._clock()
        first_answers = await self._probe_all(view, services)
        if not any(
            problem and name not in known_failures for name, problem in first_answers.items()
        ):
            return first_answers
        await asyncio.sleep(max(started_at + _CONFIRMATION_DELAY_S - self._clock(), 0))
        second_answers = await self._probe_all(view, services)
        return {
            name: problem
            for name, problem in second_answers.items()
            if not problem or first_answers.get(name)
        }

    def _choose_services(self, services: set[str], known_failures: Mapping[str, str]) -> list[str]:
        """Choose the services that have waited longest for a probe.

        The failed ones have a queue of their own, so that their recovery is noticed soon.
        """
        self._probed_at = {name: self._probed_at.get(name, -math.inf) for name in sorted(services)}
        failed = [name for name in self._probed_at if name in known_failures]
        healthy = [name for name in self._probed_at if name not in known_failures]
        chosen = [
            name
            for queue in (failed, healthy)
            for name in heapq.nsmallest(_SERVICES_PER_ROUND, queue, key=self._probed_at.__getitem__)
        ]
        self._probed_at.update(dict.fromkeys(chosen, self._clock()))
        return chosen

    async def _probe_all(self, view: View, services: Sequence[str]) -> dict[str, str]:
        """Probe the state's repository and those of the services, and return their problems by name.

        If the state's repository fails, only that is reported, because the failure of a service's
        repository then says nothing about that repository.
        """
        if problem := await self._probe_state(view):
            return {_STATE: problem}
        answers = {_STATE: ""}
        for service in services:
            answers[service] = await self._probe(view, service, tries_password=False)
            if answers[service] and (problem := await self._probe_state(view)):
                return {_STATE: problem}
        return answers

    async def _probe_state(self, view: View) -> str:
        access = find_access(view)
        tries_password = access != self._opened_access or self._clock() >= self._password_due_at
        due_at = self._clock() + _PASSWORD_INTERVAL_S - _INTERVAL_S / 2  # at the nearest round
        problem = await self._probe(view, _STATE, tries_password=tries_password)
        if tries_password and not problem:
            self._opened_access = access
            self._password_due_at = due_at
        return problem

    async def _probe(self, view: View, service: str, *, tries_password: bool) -> str:
        try:
            repository = repository_of(view, self._ports.crypto, service)
            async with asyncio.timeout(_PROBE_TIMEOUT_S):
                await self._ports.archive.probe(repository, tries_password=tries_password)
        except TimeoutError:
            return f"{location_of(view)} does not answer: check the storage and the network"
        except (SwarmError, OSError) as error:
            return one_line(str(error))[:_MAX_PROBLEM_CHARS]
        return ""


def _list_used_repositories(view: View) -> set[str]:
    """Return the services that have a backup at the current location.

    `_STATE` is among them as soon as any backup exists there.
    """
    used = {
        operation.service
        for operation in view.operations().values()
        if operation.action is Action.BACKUP and (backup := last_good(view, operation))
        # A backup from before a service was renamed is in the repository of its former name.  It
        # does not show that a repository with the present name exists.
        if backup.id not in backup.former_names.values()
        if operation.service == _STATE or view.service_named(operation.service)
    }
    return used | {_STATE} if used else used


def _plan_failure_update(view: View, access: str, answers: Mapping[str, str]) -> Sequence[Change]:
    """Return the change that brings the stored failures up to date with the probes' answers.

    This writes nothing itself.  The result is empty if nothing is new, or if `access`, with which the
    probes were made, is no longer the current one.
    """
    if view.cluster is None or access != find_access(view):
        return ()
    location = location_of(view)
    used_repositories = _list_used_repositories(view)
    known_failures = find_repository_failures(view)
    problems = {}
    for name, problem in {**known_failures, **answers}.items():
        if not (problem and name in used_repositories):
            continue
        # The wording of one failure may differ each time, as by the id of the request.  So keep
        # the stored text, unless the failure has changed to or from a refusal of the keys.
        known_problem = known_failures.get(name, problem)
        is_same = is_key_refusal(location, known_problem) == is_key_refusal(location, problem)
        problems[name] = known_problem if is_same else problem
    failures = RepositoryFailures(access=access, problems=problems) if problems else None
    if failures == view.cluster.repository_failures:
        return ()
    return [PutCluster(record=replace(view.cluster, repository_failures=failures))]
