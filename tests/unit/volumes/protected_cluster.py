"""The records of a swarm whose projects are protected, without its daemons."""

from msgspec.structs import replace

from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Member, PoolState
from swarmd.model.settings import BACKUP, BACKUP_TO, STICKY, home_label
from swarmd.model.spec import SECOND, ContainerSpec, Mount
from swarmd.model.storage.mirror import Mirror, MirrorCopy
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR, SHARED_HOME
from swarmd.store.entry import PutCluster, PutMirror, PutOperation
from swarmd.volumes.failover import plan_failovers
from tests.unit.dispatcher.cluster import Cluster, spec

LOCATION = "s3:https://127.0.0.1:1/bucket"
_SETTINGS = {BACKUP: "@daily", MIRROR: "10s", FAILOVER_MAX_LOSS: "5m"}


class ProtectedCluster(Cluster):
    """Three nodes are managers.  Project `pN` has `db` and `web` on node N, and its mirror on the next."""

    def __init__(self, nodes: int = 3, projects: int = 1) -> None:
        super().__init__(nodes)
        swarm = self.tables.cluster
        labelled = replace(swarm.spec, labels={BACKUP_TO: LOCATION})
        self.commit(PutCluster(record=replace(swarm, spec=labelled)))
        for name in list(self.tables.nodes()):
            self.describe(name, pool=PoolState.READY)
        for name in ("n1", "n2", "n3"):
            self.change_node(name, member=Member(raft_id=name, address=f"{name}:2377"))
        places = {
            f"p{index + 1}": (f"n{index % nodes + 1}", f"n{(index + 1) % nodes + 1}")
            for index in range(projects)
        }
        for stack, (home, _) in places.items():
            self._deploy_project(stack, home)
        self.settle()
        for stack, (home, target) in places.items():
            self._copy_project(stack, home, target)
        self.record(Action.BACKUP, "", backup=self._make_backup(0))
        self.confirm_fences()

    def describe(self, name: str, **parts: object) -> None:
        self.change_node(name, description=replace(self.tables.node(name).description, **parts))

    def _deploy_project(self, stack: str, home: str) -> None:
        owner = f"{stack}_db"
        labels = self.tables.node(home).spec.labels
        self.change_node(home, labels={**labels, home_label(owner, 1): "yes"})
        shared = {NAMESPACE_LABEL: stack, STICKY: "yes", SHARED_HOME: owner}
        for name, settings in ((owner, _SETTINGS), (f"{stack}_web", {})):
            mount = Mount(type="volume", source=name, target="/data")
            container = ContainerSpec(image="app", mounts=(mount,))
            self.deploy(spec(name=name, labels=shared | settings, container_spec=container))

    def _copy_project(self, stack: str, home: str, target: str) -> None:
        volumes = (f"{stack}_db", f"{stack}_web")
        mirror = Mirror(
            service=volumes[0],
            slot=1,
            run="run",
            source=home,
            target=target,
            interval=10 * SECOND,
            volumes=volumes,
            copy=MirrorCopy(node_id=target, at=self.now, volumes=volumes),
        )
        self.commit(PutMirror(record=mirror))
        self.record(Action.BACKUP, volumes[0], backup=self._make_backup(1, volumes))

    def _make_backup(self, slot: int, volumes: tuple[str, ...] = ()) -> Backup:
        return Backup(
            id="a" * 64, mode=Mode.LIVE, slot=slot, at=self.now, filled=volumes, location=LOCATION
        )

    def record(self, action: Action, service: str = "p1_db", **parts: object) -> None:
        """Change the last such operation, or add one that is done."""
        fresh = Operation(
            action=action,
            service=service,
            slot=1 if service else 0,
            run="run",
            phase=Phase.DONE,
            queued_at=self.now,
            since=self.now,
        )
        earlier = self.tables.operations().get(fresh.id, fresh)
        self.commit(PutOperation(record=replace(earlier, **parts)))

    def change_mirror(self, **parts: object) -> None:
        mirror = self.tables.mirrors()[home_label("p1_db", 1)]
        self.commit(PutMirror(record=replace(mirror, **parts)))

    def confirm_fences(self) -> None:
        """The leader grants its leases, and each home says that it enforces them."""
        self.commit(*plan_failovers(self.tables.view(), self.now).changes)
        fences: dict[str, list[str]] = {}
        for record in self.tables.failovers().values():
            fences.setdefault(record.node_id, []).append(record.lease.fence_id)
        for name, fence_ids in fences.items():
            self.describe(name, fence_ids=tuple(fence_ids))
