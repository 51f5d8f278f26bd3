"""Tells the user of `swarmd up` which services a scheduled backup will stop."""

from collections.abc import Iterator, Mapping

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.model.settings import BACKUP, BACKUP_COMMAND, BACKUP_MODE, value
from swarmd.model.storage.operation import Mode
from swarmd.model.storage.volumes import MIRROR, PROTECTED, SHARED_HOME


def describe_backup_stops(
    specs: StackSpecs, deployed: Mapping[str, api.ServiceSpec]
) -> Iterator[str]:
    """Yield a line for each group of services that is stopped during its scheduled backups.

    Services with the same label `SHARED_HOME` keep their data on one node.  They are backed up
    together, with the settings of their *owner*, the service that the label names.
    """
    labels = {name: spec["Labels"] for name, spec in {**deployed, **specs.services}.items()}
    owners = {name: labels[name].get(SHARED_HOME) or name for name in labels}
    for owner in sorted({owners[name] for name in specs.services} & labels.keys()):
        owner_labels = labels[owner]
        is_copied_live = (
            value(owner_labels, BACKUP_COMMAND) or value(owner_labels, BACKUP_MODE) != Mode.STOPPED
        )
        has_snapshots = owner_labels.get(MIRROR) and not owner_labels.get(BACKUP_MODE)
        if owner_labels.get(BACKUP) and not (is_copied_live or has_snapshots):
            names = sorted(name for name in owners if owners[name] == owner)
            short_names = ", ".join(name.removeprefix(f"{specs.stack}_") for name in names)
            when = (
                f"{owner_labels[BACKUP]}, and before a new image"
                if PROTECTED in owner_labels
                else owner_labels[BACKUP]
            )
            yield (
                f"each backup ({when}) stops {short_names} while it copies. To avoid that, "
                f"set {BACKUP_COMMAND}, or {BACKUP_MODE}=live if the data is no database"
            )
