"""The server slots of one HAProxy process, and the commands that point them to a service's tasks."""

import csv
from collections.abc import Iterator

from swarmd.haproxy.config import SLOT_PREFIX, service_of
from swarmd.ports.proxy import Counts, Servers, Weights

#: The columns of `show servers state`.
_BACKEND, _SERVER, _ADDRESS, _ADMIN_STATE, _WEIGHT = 1, 3, 4, 6, 7
#: The bit of the administrative state that `set server … state maint` sets.
_MAINTENANCE = 1


class _Backend:
    def __init__(self) -> None:
        #: address → slot
        self.used: dict[str, str] = {}
        #: the one that has been free for longest comes first: its connections have ended
        self.free: list[str] = []
        #: what it was last made to follow
        self.wanted: Weights = {}


class Slots:
    """Begins with the answer to `show servers state`."""

    def __init__(self, state: str) -> None:
        self._backends: dict[str, _Backend] = {}
        for row in map(str.split, state.splitlines()):
            if len(row) > _WEIGHT and row[0] != "#" and row[_SERVER].startswith(SLOT_PREFIX):
                backend = self._backends.setdefault(row[_BACKEND], _Backend())
                if int(row[_ADMIN_STATE]) & _MAINTENANCE:
                    backend.free.append(row[_SERVER])
                else:
                    backend.used[row[_ADDRESS]] = row[_SERVER]
                    backend.wanted = {**backend.wanted, row[_ADDRESS]: int(row[_WEIGHT])}
        #: whether every task had a slot at the last `follow`
        self.has_room = True

    def follow(self, servers: Servers) -> list[str]:
        """The commands after which the slots lead to `servers`.  It assumes that they succeed."""
        commands: list[str] = []
        self.has_room = True
        for name, backend in self._backends.items():
            wanted = servers.get(service_of(name), {})
            if wanted != backend.wanted:
                commands += _changes(name, backend, wanted)
            self.has_room = self.has_room and len(backend.used) == len(wanted)
        return commands


def _changes(name: str, backend: _Backend, wanted: Weights) -> Iterator[str]:
    """New tasks come before old ones go, so that no request finds the backend empty."""
    before, backend.wanted = backend.wanted, wanted
    for address, slot in backend.used.items():
        if wanted.get(address, before[address]) != before[address]:
            yield f"set server {name}/{slot} weight {wanted[address]}"
    new = [address for address in wanted if address not in backend.used]
    yield from _filled(name, backend, new)
    for address in sorted(backend.used.keys() - set(wanted)):
        backend.free.append(backend.used.pop(address))
        yield f"set server {name}/{backend.free[-1]} state maint"
    yield from _filled(name, backend, new)


def _filled(name: str, backend: _Backend, new: list[str]) -> Iterator[str]:
    while new and backend.free:
        address, slot = new.pop(), backend.free.pop(0)
        backend.used[address] = slot
        yield f"set server {name}/{slot} addr {address}"
        yield f"set server {name}/{slot} weight {backend.wanted[address]}"
        yield f"set server {name}/{slot} state ready"


def counts_in(statistics: str) -> dict[str, Counts]:
    """The counters of each backend in answers to `show stat`."""
    lines = statistics.splitlines()
    header = next((line[2:].split(",") for line in lines if line.startswith("# ")), [])
    return {
        row["pxname"]: Counts(
            int(row["stot"]), int(row["hrsp_5xx"] or 0), int(row["wretr"]) + int(row["wredis"])
        )
        for row in csv.DictReader(lines, header)
        if row.get("svname") == "BACKEND"
    }
