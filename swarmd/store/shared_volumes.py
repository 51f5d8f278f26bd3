"""Finds the services of a protected stack that use a home's volumes, but do not share that home.

A stack file can bring that about, because it updates one service at a time.  The home can then be
neither backed up nor moved, since only its own tasks may run with its volumes.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from swarmd.model.deployment.project import is_compose
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import Service
from swarmd.model.settings import is_one_off
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.homes import list_local_volumes
from swarmd.model.storage.protection import is_protected
from swarmd.model.storage.volumes import REPLICA_SUFFIX
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts


class Outsider(NamedTuple):
    """A service outside a home, with one volume that it shares with that home."""

    service: Service
    volume: str


class _Mounts(NamedTuple):
    """The names of one service's local volumes."""

    mounted: set[str]
    written: set[str]
    #: whether the service is protected, and was not deployed by `swarmd up`
    is_of_protected_stack: bool


def list_outsiders(view: View, members: Sequence[ServiceSpec]) -> Iterator[Outsider]:
    """Yield the services that belong in the home of `members`, once for each shared volume.

    Two services of `swarmd up` do not count, because it gives them one home itself.
    """
    stack = members[0].labels.get(NAMESPACE_LABEL)
    if not stack:
        return
    names = {member.name for member in members}
    home_mounts = [mounts for member in members if (mounts := _read_mounts(member))]
    for service in view.services_in(stack):
        other = view.spec(service)
        if other.name in names or is_one_off(other.labels):
            continue
        if (other_mounts := _read_mounts(other)) is None:
            continue
        volumes = {name for mounts in home_mounts for name in _list_shared(mounts, other_mounts)}
        for volume in sorted(volumes):
            yield Outsider(service, volume)


def _read_mounts(spec: ServiceSpec) -> _Mounts | None:
    """Return the local volumes of a spec, or None if it has none."""
    mounted = {name for name in list_local_volumes(spec) if ".Service." not in name}
    if not mounted:
        return None
    written = {mount.source.removesuffix(REPLICA_SUFFIX) for mount in list_kept_mounts(spec)}
    return _Mounts(mounted, written, is_protected(spec.labels) and not is_compose(spec))


def _list_shared(first: _Mounts, second: _Mounts) -> set[str]:
    """Return the volumes that both services mount, and to which one of them writes."""
    if not (first.is_of_protected_stack or second.is_of_protected_stack):
        return set()
    return first.mounted & second.mounted & (first.written | second.written)
