"""The record that binds a service to its data, where no label does.

The leader derives it from the spec, the volumes' records and the nodes' reports
(`dispatcher.control.bindings`).  The rules of data then treat the service as sticky: they read
`bind_spec`, which no client sees.
"""

from collections.abc import Mapping
from enum import StrEnum

from msgspec.structs import replace

from swarmd.lib.memo import Memo
from swarmd.model.base import Record
from swarmd.model.ids import NodeID, ServiceID
from swarmd.model.settings import STICKY
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.storage.written import with_image_volumes
from swarmd.model.task import WrittenMount
from swarmd.ports import Timestamp


class Scope(StrEnum):
    """Which slots of a service stay with their data."""

    #: none, or those that its labels name
    NONE = "none"
    #: all, at the one home of `Binding.owner`
    SHARED = "shared"
    #: slot 1, which has the original data.  The others use the volumes of their own nodes
    FIRST = "first"
    #: all, each at a home of its own
    EACH = "each"


class Binding(Record, frozen=True, kw_only=True):
    """How one service is bound; from `features.LEVEL_0_7` on.

    It outlives the service if it knows of data that no spec names.
    """

    #: the service's name
    id: str
    service_id: ServiceID
    scope: Scope = Scope.NONE
    #: the service whose slot 1 has the home, if the scope is SHARED
    owner: str = ""
    #: the sources of the mounts of the host's folders to which the service has written
    folders: tuple[str, ...] = ()
    #: the service's stack, if it has such folders
    stack: str = ""
    #: the nodes that have been the home of those folders.  A move leaves the files there
    folder_nodes: tuple[NodeID, ...] = ()
    #: the anonymous volumes to which it has written, and which its later tasks mount
    image_volumes: tuple[WrittenMount, ...] = ()
    #: the stack, and the last part of the name of the image, that had those volumes
    image: str = ""
    #: the anonymous volumes that removed namesakes have left, by their other values of `image`
    left_volumes: Mapping[str, tuple[WrittenMount, ...]] = {}
    #: when the service was removed; 0 while it exists
    removed_at: Timestamp = 0

    def binds(self, slot: int) -> bool:
        """Whether the slot has the service's data."""
        return self.scope is not Scope.FIRST or slot == 1


_BoundSpecs = dict[tuple[Scope, str, tuple[WrittenMount, ...]], ServiceSpec]
#: Other caches go by a spec's identity, so equal arguments must give the same object.
_bound_specs: Memo[ServiceSpec, _BoundSpecs] = Memo(lambda _: {})


def bind_spec(spec: ServiceSpec, binding: Binding) -> ServiceSpec:
    """Return the spec with the labels and the mounts that would have the binding's effect."""
    known = _bound_specs(spec)
    key = (binding.scope, binding.owner, binding.image_volumes)
    if key not in known:
        labels = dict(spec.labels)
        if binding.scope is not Scope.NONE:
            labels[STICKY] = "yes"
        if binding.owner:
            labels[SHARED_HOME] = binding.owner
        known[key] = replace(with_image_volumes(spec, binding.image_volumes), labels=labels)
    return known[key]
