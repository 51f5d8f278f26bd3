"""The data, and the protection of data, that a deployment leaves behind."""

from collections.abc import Iterable, Iterator, Mapping

from swarmd.model.settings import BACKUP
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR, Spec, volumes


def _list_data(spec: Spec) -> set[str]:
    return {v.name for v in volumes(spec) if v.keeps_data and v.is_local and not is_store(v.name)}


def describe_unmounted(before: Mapping[str, Spec], after: Iterable[Spec]) -> Iterator[str]:
    """A sentence for each service of a stack with data that no service mounts afterwards."""
    mounted = {volume.name for spec in after for volume in volumes(spec)}
    for name, spec in sorted(before.items()):
        if left := sorted(_list_data(spec) - mounted):
            yield f"no service mounts volume {', '.join(left)} of {name} any more: its data stays behind"


def describe_unprotected(removed: Mapping[str, Spec], after: Mapping[str, Spec]) -> Iterator[str]:
    """A sentence for each removed service whose data goes on without its backups or its mirror."""
    for name, spec in sorted(removed.items()):
        heirs = [new for new in after.values() if _list_data(new) & _list_data(spec)]
        labels = (key for key in (BACKUP, MIRROR, FAILOVER_MAX_LOSS) if spec["Labels"].get(key))
        lost = [key for key in labels if not any(key in heir["Labels"] for heir in heirs)]
        if heirs and lost:
            lines = ", ".join(f'`{key}: "{spec["Labels"][key]}"`' for key in lost)
            yield (
                f"{heirs[0]['Name']} gets the data of {name}, but not its protection: add {lines} "
                "to deploy.labels"
            )
