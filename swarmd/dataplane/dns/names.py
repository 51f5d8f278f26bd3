"""The names in one network, indexed so that a change costs no more than its own records.

A service's name resolves to its VIP, or to its tasks if it has no VIP (dnsrr).  `tasks.NAME` always
resolves to the tasks, except for canaries with a share of 0%. A name that several services share
resolves to all of them.  A task's name counts only if no service has that name.

Source: moby libnetwork/network.go, agent.go (which names an endpoint has).
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.networking.dataplane import NO_TASK, Backend, PlaneNetwork
from swarmd.model.networking.dataplane_diff import Membership, differing

#: Maps (service, task) to the task's addresses and name.  The key (service, `NO_TASK`) stands for
#: the service itself.
_Owners = dict[tuple[ServiceID, TaskID], tuple[tuple[str, ...], str]]
_TASKS = "tasks."


class _Index(dict[str, _Owners]):
    """The owners of each name or address.

    To save memory, all keys with a single owner share that owner's dict.
    """

    def note(self, keys: Iterable[str], entry: _Owners, *, is_there: bool) -> None:
        """Add the one owner in `entry` under each key, or remove it unless `is_there`."""
        (owner,) = entry
        for key in keys:
            known = self.get(key, {})
            if len(known) <= 1:
                if is_there:
                    self[key] = known | entry if known else entry
                elif owner in known:
                    del self[key]
            elif is_there:
                known.update(entry)
            else:
                known.pop(owner, None)


class NetworkNames:
    """The records of one network.  Names are in lower case."""

    def __init__(self, network: PlaneNetwork) -> None:
        self.network = network
        self._members: dict[ServiceID, Membership] = {}
        #: The names of services.  An entry without addresses resolves to the service's tasks.
        self._service_names = _Index()
        self._task_names = _Index()
        self._pointers = _Index()
        #: Cached answers by name and stack.  Only names that exist are cached, until they change.
        self._answers: dict[str, dict[str, tuple[str, ...]]] = {}

    def set(self, service_id: ServiceID, now: Membership | None) -> None:
        """Replace a service's records; None removes them."""
        before = self._members.pop(service_id, None)
        removed, added = differing(*(pair[1].backends if pair else () for pair in (before, now)))
        if before:
            self._note_service(before, is_there=False)
            self._note_tasks(service_id, before[1].avoided, is_there=False)
        self._note_tasks(service_id, removed, is_there=False)
        if now:
            self._members[service_id] = now
            self._note_service(now, is_there=True)
            self._note_tasks(service_id, now[1].avoided, is_there=True)
        self._note_tasks(service_id, added, is_there=True)
        if before and now and before[0].stack != now[0].stack:
            self._answers.clear()

    def addresses(self, name: str, stack: str = "") -> tuple[str, ...] | None:
        """Return a name's addresses in one stack or in all, or None if the name is unknown."""
        found = self._answers.get(name, {}).get(stack)
        if found is None and (found := self._collect(name, stack)) is not None:
            self._answers.setdefault(name, {})[stack] = found
        return found

    def find_servers(
        self, name: str, stack: str, port_name: str, protocol: str
    ) -> tuple[tuple[str, int], ...] | None:
        """Return the (name, port) of each VIP or task behind `name`, for an SRV query.

        Return None if no service of that name has such a port.
        """
        found = [
            self._list_servers(service_id, protocol, port, is_virtual=bool(vips))
            for (service_id, _), (vips, _) in sorted(self._service_names.get(name, {}).items())
            if stack in ("", self._members[service_id][0].stack)
            for own_name, own_protocol, port in self._members[service_id][1].named_ports
            if (own_name, own_protocol) == (port_name, protocol)
        ]
        return tuple(dict.fromkeys(chain.from_iterable(found))) if found else None

    def _list_servers(
        self, service_id: ServiceID, protocol: str, port: int, *, is_virtual: bool
    ) -> list[tuple[str, int]]:
        service, part = self._members[service_id]
        if is_virtual:
            virtual_ports = {(kind, target): virtual for kind, virtual, target in part.port_map}
            names = [service.name]
            port = virtual_ports.get((protocol, port), port)
        else:
            names = [backend.names[0] for backend in part.backends if backend.canary_share != 0]
        return [(f"{name}.{self.network.name}", port) for name in names]

    def is_short_name(self, name: str, stack: str) -> bool:
        """Whether `name` is like `db` or `tasks.db`, and the stack has `STACK_db` in this network."""
        for short in (name, name.removeprefix(_TASKS)):
            full = f"{stack.lower()}_{short}"
            services = (
                self._members[service_id][0] for service_id, _ in self._service_names.get(full, ())
            )
            if any(service.stack == stack and service.name.lower() == full for service in services):
                return True
        return False

    def pointer(self, address: str) -> str | None:
        """Return the name for a reverse lookup: a VIP's service, or the first name of a task."""
        owners = self._pointers.get(address)
        return f"{owners[max(owners)][1]}.{self.network.name}" if owners else None

    def _collect(self, name: str, stack: str) -> tuple[str, ...] | None:
        for index in (self._service_names, self._task_names):
            found = [
                addresses if owner[1] or addresses else self._task_addresses(owner[0])
                for owner, (addresses, _) in sorted(index.get(name, {}).items())
                if stack in ("", self._members[owner[0]][0].stack)
            ]
            if found:
                return tuple(dict.fromkeys(address for group in found for address in group))
        return None

    def _task_addresses(self, service_id: ServiceID) -> Iterator[str]:
        backends = self._members[service_id][1].backends
        return (
            address
            for backend in backends
            if backend.canary_share != 0
            for address in backend.addresses
        )

    def _note_service(self, membership: Membership, *, is_there: bool) -> None:
        service, part = membership
        owner = (service.id, NO_TASK)
        vips = self.network.virtual_ips(part)
        names = [name.lower() for name in (service.name, *part.aliases)]
        tasks_names = [_TASKS + name for name in names]
        entry = {owner: (vips, service.name)}
        self._service_names.note(names, entry, is_there=is_there)
        self._service_names.note(tasks_names, {owner: ((), "")}, is_there=is_there)
        self._pointers.note(vips, entry, is_there=is_there)
        self._forget((*names, *tasks_names))

    def _note_tasks(
        self, service_id: ServiceID, backends: Iterable[Backend], *, is_there: bool
    ) -> None:
        for backend in backends:
            if names := [name.lower() for name in backend.names]:
                owners = {(service_id, backend.task_id): (backend.addresses, backend.names[0])}
                self._task_names.note(names, owners, is_there=is_there)
                self._pointers.note(backend.addresses, owners, is_there=is_there)
                self._forget(names)

    def _forget(self, names: Iterable[str]) -> None:
        for name in names:
            self._answers.pop(name, None)
