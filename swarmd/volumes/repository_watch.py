"""The leader notices between two backups that a repository is gone, or that the bucket refuses its keys.

A probe takes no lock and writes nothing.  The store is written only when the answer changes.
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
from swarmd.model.features import REPOSITORY_PROBES_LEVEL
from swarmd.model.ids import RequestID
from swarmd.model.storage.credentials import is_key_refusal
from swarmd.model.storage.operation import Action
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.store.entry import Change, Kind, PutCluster, level_of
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

#: These two leave time for a probe in the minute within which a failure is known.
_INTERVAL_S: Seconds = 30.0
_CONFIRMATION_DELAY_S: Seconds = 15.0
#: As long as a backup waits, so that a slow storage is not taken for a lost one.
_PROBE_TIMEOUT_S: Seconds = 30.0
#: restic spends up to half a CPU second on a password, and a twentieth of that on a probe without.
_PASSWORD_INTERVAL_S: Seconds = 600.0
#: So the cost does not grow with the swarm.
_SERVICES_PER_ROUND = 3
_MAX_PROBLEM_CHARS = 600
#: In place of a service's name.
_STATE = ""


class RepositoryWatch:
    """Runs during one leadership term."""

    def __init__(self, store: Store, ports: Ports) -> None:
        self._store = store
        self._ports = ports
        self._clock = asyncio.get_running_loop().time
        #: by service
        self._probed_at: dict[str, Seconds] = {}
        #: the `find_access` whose password has opened the state's repository, and when to try it again
        self._opened_access = ""
        self._password_due_at: Seconds = -math.inf

    async def run(self) -> None:
        """Run until cancelled."""
        settings = Bell()
        with self._store.ringing(Kind.CLUSTER, settings.ring):
            while True:
                began = self._clock()
                await self._run_round()
                if location_of(self._store.glance()):
                    await asyncio.sleep(max(began + _INTERVAL_S - self._clock(), 0))
                else:
                    await settings.wait()

    async def _run_round(self) -> None:
        view = self._store.view()
        if level_of(view.cluster) < REPOSITORY_PROBES_LEVEL:
            return
        used = _list_used_repositories(view)
        answers = await self._ask(view, used) if used else {}
        if not _record_answers(self._store.glance(), find_access(view), answers):
            return
        write = Write(
            request_id=RequestID(""),
            principal="repository probes",
            decide=lambda current, _: _record_answers(current, find_access(view), answers),
        )
        try:
            await self._store.write(write)
        except SwarmError as error:  # the next round finds the same
            log.info("could not store the state of the repositories", extra={"reason": str(error)})

    async def _ask(self, view: View, used: set[str]) -> dict[str, str]:
        """Return the problem of each repository that was probed, if any.  A new one must recur."""
        known = find_repository_failures(view)
        services = self._choose_services(used - {_STATE}, known)
        began = self._clock()
        first = await self._probe_all(view, services)
        if not any(problem and name not in known for name, problem in first.items()):
            return first
        await asyncio.sleep(max(began + _CONFIRMATION_DELAY_S - self._clock(), 0))
        second = await self._probe_all(view, services)
        return {name: problem for name, problem in second.items() if not problem or first.get(name)}

    def _choose_services(self, services: set[str], known: Mapping[str, str]) -> list[str]:
        """Those that have waited longest.  The failed ones have a queue of their own, to clear soon."""
        self._probed_at = {name: self._probed_at.get(name, -math.inf) for name in sorted(services)}
        failed = [name for name in self._probed_at if name in known]
        sound = [name for name in self._probed_at if name not in known]
        chosen = [
            name
            for queue in (failed, sound)
            for name in heapq.nsmallest(_SERVICES_PER_ROUND, queue, key=self._probed_at.__getitem__)
        ]
        self._probed_at.update(dict.fromkeys(chosen, self._clock()))
        return chosen

    async def _probe_all(self, view: View, services: Sequence[str]) -> dict[str, str]:
        """While the state's repository fails, the failure of a service's says nothing about that one."""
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
        problem = await self._probe(view, _STATE, tries_password=tries_password)
        if tries_password and not problem:
            self._opened_access = access
            self._password_due_at = self._clock() + _PASSWORD_INTERVAL_S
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
    """The services that have a backup at the swarm's location; and the state, once anything has."""
    used = {
        operation.service
        for operation in view.operations().values()
        if operation.action is Action.BACKUP and (backup := last_good(view, operation))
        if backup.id not in backup.former_names.values()  # that is in a former name's repository
        if operation.service == _STATE or view.service_named(operation.service)
    }
    return used | {_STATE} if used else used


def _record_answers(view: View, access: str, answers: Mapping[str, str]) -> Sequence[Change]:
    """Return the change that stores what probes with this `access` have found, if that is news."""
    if view.cluster is None or access != find_access(view):
        return ()
    location = location_of(view)
    used = _list_used_repositories(view)
    known = find_repository_failures(view)
    problems = {}
    for name, problem in {**known, **answers}.items():
        if not (problem and name in used):
            continue
        # The wording of one failure may differ each time, as by the id of the request.
        former = known.get(name, problem)
        is_same = is_key_refusal(location, former) == is_key_refusal(location, problem)
        problems[name] = former if is_same else problem
    failures = RepositoryFailures(access=access, problems=problems) if problems else None
    if failures == view.cluster.repository_failures:
        return ()
    return [PutCluster(record=replace(view.cluster, repository_failures=failures))]
