"""A sticky service with a backup schedule, and records of operations on it."""

from typing import Any

import msgspec

from swarmd.model.settings import BACKUP, BACKUP_TO
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase
from swarmd.store.entry import PutCluster, PutOperation
from tests.unit.api.fake_cluster import Api, service


async def backed_up(api: Api) -> None:
    """Give the swarm a repository, and run `db` with two slots."""
    record = api.cluster.view().cluster
    spec = msgspec.structs.replace(record.spec, labels={BACKUP_TO: "/backups"})
    await api.cluster.commit(PutCluster(record=msgspec.structs.replace(record, spec=spec)))
    mounts = [{"Type": "volume", "Source": "data-{{.Task.Slot}}", "Target": "/d"}]
    labels = {"swarmd.sticky": "yes", BACKUP: "@daily"}
    template = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
    await api.create(service("db", Labels=labels, TaskTemplate=template))
    await api.cluster.settle()


def good(at: int) -> Backup:
    return Backup(id="b" * 64, mode=Mode.LIVE, at=at, location="/backups")


def operation(action: Action, phase: Phase, at: int, **more: Any) -> PutOperation:
    """Of `db.1` on `n1`, unless `more` says otherwise."""
    parts = {"service": "db", "slot": 1, "node_id": "n1"} | more
    run = f"{action}-{parts['service']}-{parts['slot']}"
    return PutOperation(
        record=Operation(action=action, phase=phase, run=run, queued_at=at, since=at, **parts)
    )
