"""Words what the plan of `swarmd up` says about scheduled backups."""

from collections.abc import Iterator, Mapping

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.model.settings import BACKUP, BACKUP_COMMAND, BACKUP_MODE, value
from swarmd.model.storage.operation import Mode
from swarmd.model.storage.volumes import MIRROR, PROTECTED, SHARED_HOME


def describe_backup_stops(
    specs: StackSpecs, deployed: Mapping[str, api.ServiceSpec]
) -> Iterator[str]:
    """Yield a line for each home of these services whose scheduled backups stop its tasks."""
    labels = {name: spec["Labels"] for name, spec in {**deployed, **specs.services}.items()}
    owners = {name: own.get(SHARED_HOME) or name for name, own in labels.items()}
    for owner in sorted({owners[name] for name in specs.services} & labels.keys()):
        own = labels[owner]
        is_copied_live = value(own, BACKUP_COMMAND) or value(own, BACKUP_MODE) != Mode.STOPPED
        has_snapshots = own.get(MIRROR) and not own.get(BACKUP_MODE)
        if own.get(BACKUP) and not (is_copied_live or has_snapshots):
            names = sorted(name for name in owners if owners[name] == owner)
            short_names = ", ".join(name.removeprefix(f"{specs.stack}_") for name in names)
            when = f"{own[BACKUP]}, and before a new image" if PROTECTED in own else own[BACKUP]
            yield (
                f"each backup ({when}) stops {short_names} while it copies. To avoid that, "
                f"set {BACKUP_COMMAND}, or {BACKUP_MODE}=live if the data is no database"
            )
