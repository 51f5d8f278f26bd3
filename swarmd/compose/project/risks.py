"""Describes the data that a deployment leaves behind, and the protections that it drops.

The sentences become warnings in the plan that `swarmd up` prints.  Data is *protected* by backups
or by a *mirror*, a copy on a second node.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from swarmd.compose import api
from swarmd.model.settings import BACKUP
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.volumes import (
    FAILOVER_MAX_LOSS,
    MIRROR,
    PROTECTED,
    REPLICA_SUFFIX,
    volumes,
)


def _list_data(spec: api.ServiceSpec) -> set[str]:
    return {
        volume.name
        for volume in volumes(spec)
        if volume.keeps_data and volume.is_local and not is_store(volume.name)
    }


def describe_unmounted(
    before: Mapping[str, api.ServiceSpec],
    after: Iterable[api.ServiceSpec],
    named: Collection[str] = (),
) -> Iterator[str]:
    """Yield a sentence for each service with data that no service mounts afterwards.

    `named` are the volumes that another warning is about.
    """
    mounted = (volume.name for spec in after for volume in volumes(spec))
    # The first replica's own volume has no suffix, so a file can mount it by that name.
    accounted_for = {source.removesuffix(REPLICA_SUFFIX) for source in (*named, *mounted)}
    for name, spec in sorted(before.items()):
        sources = {source.removesuffix(REPLICA_SUFFIX) for source in _list_data(spec)}
        if abandoned := sorted(sources - accounted_for):
            yield f"no service mounts volume {', '.join(abandoned)} of {name} any more: its data stays behind"


def describe_unprotected(
    removed: Mapping[str, api.ServiceSpec],
    after: Mapping[str, api.ServiceSpec],
    heirs: Collection[str] = (),
) -> Iterator[str]:
    """Yield a sentence for each removed service whose data goes on without backups or a mirror.

    The leader passes these settings on to `heirs`, the new services that own a home.
    """
    for name, spec in sorted(removed.items()):
        successors = [new for new in after.values() if _list_data(new) & _list_data(spec)]
        labels = (key for key in (BACKUP, MIRROR, FAILOVER_MAX_LOSS) if spec["Labels"].get(key))
        lost = [
            key for key in labels if not any(key in successor["Labels"] for successor in successors)
        ]
        if successors and lost and PROTECTED in spec["Labels"]:
            if PROTECTED not in successors[0]["Labels"]:
                yield f"the data of {successors[0]['Name']} is no longer protected: run `swarmd protect`"
        elif successors and lost and not any(new["Name"] in heirs for new in successors):
            lines = ", ".join(f'`{key}: "{spec["Labels"][key]}"`' for key in lost)
            successor = successors[0]["Name"]
            data = "its former data" if successor == name else f"the data of {name}"
            yield f"{successor} gets {data}, but not its protection: add {lines} to deploy.labels"
