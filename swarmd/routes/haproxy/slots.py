"""Tracks the slots of one HAProxy process, and builds the commands that point them to tasks.

A *slot* is one `server` entry of a backend.  A backend has spare slots, so that its tasks can
change without a reload.  A slot's name has the backend's `Kind`, a number, and a suffix for its
protocol, such as `t3h`.
"""

import csv
import re
from collections.abc import Collection, Iterator, Mapping

from swarmd.ports.proxy import ANSWER_TIMES_MS, Counts, Sample, Servers, Targets, Tasks
from swarmd.routes.haproxy.config import service_of, slot_suffix, suffix_of
from swarmd.routes.haproxy.forward_auth import AUTH_SUFFIX
from swarmd.routes.haproxy.shares import Kind, map_entries, map_file, weights_of
from swarmd.routes.haproxy.unanswered import UNSAFE_SUFFIX

#: The columns of `show servers state`.
_BACKEND = 1
_SERVER = 3
_ADDRESS = 4
_ADMIN_STATE = 6
_WEIGHT = 7
_PORT = 18
#: The bit of the administrative state that `set server … state maint` sets.
_MAINTENANCE = 1
_KINDS = {kind.value: kind for kind in Kind}
#: The columns of `show stat` that count a server's final answers.
FINAL_ANSWERS = ("hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_5xx", "hrsp_other")
#: The columns that count attempts which got no answer.
_UNANSWERED = ("econ", "dresp", "wretr", "wredis")


class _Backend:
    def __init__(self, kind: Kind) -> None:
        self.kind = kind
        #: The name of each slot in use, by its task's address.
        self.used: dict[str, str] = {}
        #: The free slots.  The slot that has been free longest comes first, because its connections
        #: are the most likely to have ended.
        self.free: list[str] = []
        #: The tasks that the backend was last set to.
        self.tasks: Tasks | None = None
        #: The weights of those tasks, by address.
        self.wanted: Mapping[str, int] = {}
        #: The entries of the backend's map, as far as they are known.
        self.entries: dict[str, str] = {}
        #: The port and protocol of each task.  It is None until the table of routes is known, and
        #: the slots then keep their ports.
        self.targets: Targets | None = None
        #: The port of each slot.
        self.ports: dict[str, int] = {}
        #: The suffixes of the slots.  There are several while the service's versions differ in
        #: protocol.
        self.protocols: set[str] = set()

    def fits(self, slot: str, address: str) -> bool:
        """Whether the slot speaks the task's protocol.  Any slot fits if there is no choice."""
        if self.targets is None or len(self.protocols) == 1:
            return True
        return suffix_of(slot) == slot_suffix(self.targets.get(address))

    def update_port(self, slot: str, address: str) -> str:
        """Record the task's port for the slot, and return the end of the command that sets it.

        Returns "" if the slot already has that port.
        """
        if self.targets is None or self.ports.get(slot) == self.targets.get(address).port:
            return ""
        self.ports[slot] = self.targets.get(address).port
        return f" port {self.ports[slot]}"


class Slots:
    """Tracks the slots of one process.  `state` is its answer to `show servers state`."""

    def __init__(self, state: str, folder: str) -> None:
        self._folder = folder
        self._backends: dict[str, _Backend] = {}
        for row in map(str.split, state.splitlines()):
            if len(row) > _WEIGHT and row[0] != "#" and (kind := _KINDS.get(row[_SERVER][0])):
                backend = self._backends.setdefault(row[_BACKEND], _Backend(kind))
                backend.protocols.add(suffix_of(row[_SERVER]))
                if len(row) > _PORT:
                    backend.ports[row[_SERVER]] = int(row[_PORT])
                if int(row[_ADMIN_STATE]) & _MAINTENANCE:
                    backend.free.append(row[_SERVER])
                else:
                    backend.used[row[_ADDRESS]] = row[_SERVER]
                    backend.wanted = {**backend.wanted, row[_ADDRESS]: int(row[_WEIGHT])}
        #: whether every task had a slot at the last `follow`
        self.has_room = True

    def follow(self, servers: Servers, targets: Mapping[str, Targets] | None = None) -> list[str]:
        """Return the commands that make the slots lead to `servers`, and assume that they succeed."""
        commands: list[str] = []
        self.has_room = True
        for name, backend in self._backends.items():
            tasks = servers.get(service_of(name), {})
            main_name = name.removesuffix(UNSAFE_SUFFIX).removesuffix(AUTH_SUFFIX)
            own_targets = targets.get(main_name) if targets else None
            if (tasks, own_targets) != (backend.tasks, backend.targets):
                backend.targets = own_targets
                commands += _change_backend(name, backend, tasks, self._folder)
            if len(backend.used) != len(backend.wanted):
                self.has_room = False
        return commands

    def timed(self, services: Collection[str]) -> list[str]:
        """Return these services' backends that measure response times, and so have `samples`."""
        timed = (name for name, backend in self._backends.items() if backend.kind is not Kind.PLAIN)
        return [name for name in timed if service_of(name) in services]

    def samples(self, name: str, answer: str) -> Iterator[Sample]:
        """Yield the counters of each task of the backend `name`.

        `answer` is HAProxy's output for `show stat` of the backend's servers, and for `show table`.
        """
        times = dict(re.findall(r"key=(\S+) .*http_req_cnt=(\d+)", answer))
        rows = {row["svname"]: row for row in _parse_rows(answer)}
        classes = len(ANSWER_TIMES_MS) + 1
        for address, slot in self._backends[name].used.items():
            if row := rows.get(slot):
                unanswered = sum(int(row.get(column) or 0) for column in _UNANSWERED)
                # A response that broke off is counted in both `eresp` and `srv_abrt`.  Take the
                # smaller count, because `eresp` also repeats some of `dresp`.
                unanswered += min(int(row.get(column) or 0) for column in ("eresp", "srv_abrt"))
                rejected = int(row["hrsp_4xx"] or 0)
                # Ignore the 4xx of a preview route, which leads only to the canaries.  Scanners may
                # be its only clients, and the old tasks get no such requests to compare with.
                ignored = rejected if self._backends[name].kind is Kind.PREVIEW else 0
                yield Sample(
                    service_id=service_of(name),
                    slot=f"{self._folder.rpartition('/')[2]}/{name}/{slot}",
                    address=address,
                    requests=_count_requests(row, unanswered) - ignored,
                    errors=int(row["hrsp_5xx"] or 0) + unanswered,
                    times=tuple(int(times.get(f"{slot}.{n}", 0)) for n in range(classes)),
                    client_errors=rejected - ignored,
                )


def _count_requests(row: Mapping[str, str], unanswered: int) -> int:
    """Count a server's finished requests.

    `hrsp_1xx` counts both 101, which ends a request, and the interim 100 and 103, which do not.
    """
    ended = unanswered + sum(int(row[column] or 0) for column in FINAL_ANSWERS)
    not_ended = max(0, int(row.get("stot") or 0) - ended)
    upgrades = min(int(row["hrsp_1xx"] or 0), not_ended)
    return ended + upgrades


def _change_backend(name: str, backend: _Backend, tasks: Tasks, folder: str) -> Iterator[str]:
    """Yield the commands that point a backend to `tasks`.

    New tasks are added before old ones are removed, so that no request finds the backend empty.
    """
    backend.tasks = tasks
    weights = weights_of(backend.kind, tasks)
    old_weights = backend.wanted
    backend.wanted = weights
    yield from _retarget(name, backend)
    reweighted_addresses = [
        address
        for address in backend.used
        if weights.get(address, old_weights[address]) != old_weights[address]
    ]
    weight_commands = {
        address: f"set server {name}/{backend.used[address]} weight {weights[address]}"
        for address in reweighted_addresses
    }
    # A weight of 0 takes a task out of the balancing, so those commands come last.
    yield from (command for address, command in weight_commands.items() if weights[address])
    new_addresses = [address for address in weights if address not in backend.used]
    yield from _fill_slots(name, backend, new_addresses)
    yield from _update_map(name, backend, folder)
    for address in sorted(backend.used.keys() - set(weights)):
        backend.free.append(backend.used.pop(address))
        yield f"set server {name}/{backend.free[-1]} state maint"
    # New tasks that found no free slot above can now take the slots of the old ones.
    yield from _fill_slots(name, backend, new_addresses)
    yield from _update_map(name, backend, folder)
    yield from (command for address, command in weight_commands.items() if not weights[address])


def _retarget(name: str, backend: _Backend) -> Iterator[str]:
    """Yield the commands that correct the ports and protocols of the slots in use.

    A task in a slot of the wrong protocol leaves the slot, and then counts as new.
    """
    for address in sorted(backend.used.keys() & backend.wanted.keys()):
        slot = backend.used[address]
        if not backend.fits(slot, address):
            backend.free.append(backend.used.pop(address))
            yield f"set server {name}/{slot} state maint"
        elif port := backend.update_port(slot, address):
            yield f"set server {name}/{slot} addr {address}{port}"


def _update_map(name: str, backend: _Backend, folder: str) -> Iterator[str]:
    if backend.kind is Kind.SPLIT:
        for key, value in map_entries(backend.tasks or {}, backend.used).items():
            if backend.entries.get(key) != value:
                backend.entries[key] = value
                yield f"set map {map_file(folder, name)} {key} {value}"


def _fill_slots(name: str, backend: _Backend, new: list[str]) -> Iterator[str]:
    for address in reversed([address for address in new if address not in backend.used]):
        slot = next((slot for slot in backend.free if backend.fits(slot, address)), None)
        if slot is None:
            continue
        backend.free.remove(slot)
        backend.used[address] = slot
        yield f"set server {name}/{slot} addr {address}{backend.update_port(slot, address)}"
        yield f"set server {name}/{slot} weight {backend.wanted[address]}"
        yield f"set server {name}/{slot} state ready"


def _parse_rows(statistics: str) -> Iterator[dict[str, str]]:
    lines = statistics.splitlines()
    header = next((line[2:].split(",") for line in lines if line.startswith("# pxname")), [])
    return csv.DictReader(lines, header) if header else iter(())


def counts_in(statistics: str) -> dict[str, Counts]:
    """Return the counters of each backend in answers to `show stat`."""
    return {
        row["pxname"]: Counts(
            int(row["stot"]), int(row["hrsp_5xx"] or 0), int(row["wretr"]) + int(row["wredis"])
        )
        for row in _parse_rows(statistics)
        if row.get("svname") == "BACKEND"
    }
