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


def list_outsiders(view: View, members: Sequence[ServiceSpec]) -> Iterator[Outsider]:
    """Yield the services that belong in the home of `members`, once for each shared volume.

    Two services of `swarmd up` do not count, because it gives them one home itself.
    """
    stack = members[0].labels.get(NAMESPACE_LABEL)
    names = {member.name for member in members}
    for service in view.services_in(stack) if stack else ():
        other = view.spec(service)
        if other.name in names or is_one_off(other.labels):
            continue
        volumes = {name for member in members for name in _list_shared_volumes(member, other)}
        for volume in sorted(volumes):
            yield Outsider(service, volume)


def _list_shared_volumes(first: ServiceSpec, second: ServiceSpec) -> set[str]:
    """Return the volumes that both specs mount, and to which one of them writes."""
    specs = (first, second)
    if not any(is_protected(spec.labels) and not is_compose(spec) for spec in specs):
        return set()
    mounts = (mount for spec in specs for mount in list_kept_mounts(spec))
    written = {mount.source.removesuffix(REPLICA_SUFFIX) for mount in mounts}
    shared = written & list_local_volumes(first) & list_local_volumes(second)
    return {name for name in shared if ".Service." not in name}
