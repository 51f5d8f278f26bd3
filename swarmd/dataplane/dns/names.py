"""Indexes the DNS names of one network, so that a change touches only its own records.

A service's name resolves to its virtual IP (VIP), or to its tasks if it has no VIP (dnsrr).
`tasks.NAME` always resolves to the tasks, except for canaries (tasks of a new version) whose share
of the traffic is 0%.  A name that several services share resolves to all of them.  A task's name
counts only if no service has that name.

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
            owners = self.get(key, {})
            if len(owners) <= 1:
                # Other keys may share this dict, so it is replaced, and never changed.
                if is_there:
                    self[key] = owners | entry if owners else entry
                elif owner in owners:
                    del self[key]
            elif is_there:
                owners.update(entry)
            else:
                owners.pop(owner, None)


class NetworkNames:
    """The records of one network.  Names are in lower case."""

    def __init__(self, network: PlaneNetwork) -> None:
        self.network = network
        self._members: dict[ServiceID, Membership] = {}
        #: The names of services.  An entry without addresses resolves to the service's tasks.
        self._service_names = _Index()
        self._task_names = _Index()
        #: The owners of each address, for reverse lookups (PTR records).
        self._pointers = _Index()
        #: Cached answers by name and stack.  Only names that exist are cached, until they change.
        self._answers: dict[str, dict[str, tuple[str, ...]]] = {}

    def set(self, service_id: ServiceID, now: Membership | None) -> None:
        """Replace a service's records; None removes them."""
        before = self._members.pop(service_id, None)
        old_service, old_part = before or (None, None)
        new_service, new_part = now or (None, None)
        old_backends = old_part.backends if old_part else ()
        new_backends = new_part.backends if new_part else ()
        removed, added = differing(old_backends, new_backends)
        if before:
            self._note_service(before, is_there=False)
        if old_part:
            self._note_tasks(service_id, old_part.avoided, is_there=False)
        self._note_tasks(service_id, removed, is_there=False)
        if now:
            self._members[service_id] = now
            self._note_service(now, is_there=True)
        if new_part:
            self._note_tasks(service_id, new_part.avoided, is_there=True)
        self._note_tasks(service_id, added, is_there=True)
        if old_service and new_service and old_service.stack != new_service.stack:
            self._answers.clear()

    def addresses(self, name: str, stack: str = "") -> tuple[str, ...] | None:
        """Return a name's addresses in one stack or in all, or None if the name is unknown."""
        addresses = self._answers.get(name, {}).get(stack)
        if addresses is None and (addresses := self._collect(name, stack)) is not None:
            self._answers.setdefault(name, {})[stack] = addresses
        return addresses

    def find_servers(
        self, name: str, stack: str, port_name: str, protocol: str
    ) -> tuple[tuple[str, int], ...] | None:
        """Return the (name, port) of each VIP or task behind `name`, for an SRV query.

        Return None if no service of that name has such a port.
        """
        groups: list[list[tuple[str, int]]] = []
        for (service_id, _), (vips, _) in sorted(self._service_names.get(name, {}).items()):
            service, part = self._members[service_id]
            if stack not in ("", service.stack):
                continue
            groups += [
                self._list_servers(service_id, protocol, port, is_virtual=bool(vips))
                for offered_name, offered_protocol, port in part.named_ports
                if (offered_name, offered_protocol) == (port_name, protocol)
            ]
        return tuple(dict.fromkeys(chain.from_iterable(groups))) if groups else None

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
        for short_name in (name, name.removeprefix(_TASKS)):
            full_name = f"{stack.lower()}_{short_name}"
            services = (
                self._members[service_id][0]
                for service_id, _ in self._service_names.get(full_name, ())
            )
            if any(
                service.stack == stack and service.name.lower() == full_name for service in services
            ):
                return True
        return False

    def pointer(self, address: str) -> str | None:
        """Return the name for a reverse lookup: a VIP's service, or the first name of a task."""
        owners = self._pointers.get(address)
        if not owners:
            return None
        _, name = owners[max(owners)]
        return f"{name}.{self.network.name}"

    def _collect(self, name: str, stack: str) -> tuple[str, ...] | None:
        """Look up a name without the cache: first among the services, then among the tasks."""
        for index in (self._service_names, self._task_names):
            groups: list[Iterable[str]] = []
            for (service_id, task_id), (addresses, _) in sorted(index.get(name, {}).items()):
                service, _ = self._members[service_id]
                if stack not in ("", service.stack):
                    continue
                resolves_to_tasks = task_id == NO_TASK and not addresses
                groups.append(self._task_addresses(service_id) if resolves_to_tasks else addresses)
            if groups:
                return tuple(dict.fromkeys(chain.from_iterable(groups)))
        return None

    def _task_addresses(self, service_id: ServiceID) -> Iterator[str]:
        _, part = self._members[service_id]
        return (
            address
            for backend in part.backends
            if backend.canary_share != 0
            for address in backend.addresses
        )

    def _note_service(self, membership: Membership, *, is_there: bool) -> None:
        """Add the records of a service itself, or remove them if `is_there` is False."""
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
        """Add the records of these tasks, or remove them if `is_there` is False."""
        for backend in backends:
            if names := [name.lower() for name in backend.names]:
                owners = {(service_id, backend.task_id): (backend.addresses, backend.names[0])}
                self._task_names.note(names, owners, is_there=is_there)
                self._pointers.note(backend.addresses, owners, is_there=is_there)
                self._forget(names)

    def _forget(self, names: Iterable[str]) -> None:
        for name in names:
            self._answers.pop(name, None)
