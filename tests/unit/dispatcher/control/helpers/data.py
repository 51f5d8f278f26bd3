"""A cluster whose tasks write to their mounts, and that remembers where."""

from collections import Counter, defaultdict

from msgspec.structs import replace

from swarmd.dispatcher import statuses
from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.model.assignment import StatusUpdate
from swarmd.model.settings import home_label
from swarmd.model.spec import ContainerSpec, Mount, UpdateConfig, UpdateOrder
from swarmd.model.storage.written import with_image_volumes
from swarmd.model.task import ContainerStatus, TaskState, TaskStatus, WrittenMount
from swarmd.store.homes import homes_of
from tests.unit.dispatcher.cluster import Cluster, constraints, no_delay, spec

DATA = Mount(type="volume", source="data", target="/var/lib/postgresql/data")
PER_SLOT = replace(DATA, source="data-{{.Task.Slot}}")
FOLDER = replace(DATA, type="bind", source="/srv/data")
ANONYMOUS = replace(DATA, source="")
START_FIRST = UpdateConfig(parallelism=1, max_failure_ratio=0, order=UpdateOrder.START_FIRST)


def with_data(replicas=1, *mounts, image="busybox", **parts):
    container = ContainerSpec(image=image, mounts=mounts or (DATA,))
    return spec(replicas, container_spec=container, restart_policy=no_delay(), **parts)


class DataCluster(Cluster):
    def __init__(self):
        super().__init__()
        #: whether tasks write to folders and anonymous volumes
        self.writes = True
        #: source → the nodes on which it was written
        self.written = defaultdict(set)
        #: the tasks that started without data that another node had, and that data's source
        self.misled = []
        #: the most tasks that have written to one source on one node at once
        self.most_writers = 0

    def list_mounts(self, task):
        """The task's mounts, with the names that the engine would give anonymous volumes."""
        mounts = with_image_volumes(self.tables.spec_of(task), task.image_volumes).mounts
        name = task.id.encode().hex().ljust(64, "0")
        return [replace(mount, source=mount.source or name) for mount in mounts]

    def set_status(self, task, state, **parts):
        status = TaskStatus(
            state=state,
            timestamp=self.now,
            container=task.status.container,
            written=task.status.written,
        )
        if state is TaskState.RUNNING and not task.running_at:
            container = ContainerStatus(container_id="c")
            status = replace(status, container=container, written=self._start(task))
        update = StatusUpdate(task_id=task.id, status=replace(status, **parts))
        self.commit(*statuses.accepted(self.tables, task.node_id, [update]))

    def _start(self, task):
        written = []
        named = {mount.source for mount in self.tables.spec_of(task).mounts}
        inherited = {mount.volume for mount in task.image_volumes}
        for mount in self.list_mounts(task):
            source = mount.source.replace("{{.Task.Slot}}", str(task.slot))
            if self.written[source] and task.node_id not in self.written[source]:
                self.misled.append((self.tables.spec_of(task).name, source))
            is_anonymous = mount.source not in named | inherited
            is_watched = is_anonymous or mount.type == "bind"
            if not mount.read_only and (self.writes or not is_watched):
                self.written[source].add(task.node_id)
                if is_watched:
                    volume = source if is_anonymous else ""
                    written.append(WrittenMount(target=mount.target, volume=volume))
        others = (one for one in self.tables.tasks_on(task.node_id).values() if one.is_running)
        counts = Counter(
            mount.source
            for one in (task, *others)
            for mount in self.list_mounts(one)
            if not mount.read_only
        )
        self.most_writers = max([self.most_writers, *counts.values()])
        return tuple(written)

    def home_of(self, name, slot=1):
        return "".join(node.id for node in homes_of(self.tables, home_label(name, slot)))

    def crash(self, name="web"):
        self.set_status(self.running(name)[0], TaskState.FAILED)
        self.settle()

    def waiting(self, name="web"):
        """Why the service's tasks have no node."""
        return [one.status.err for one in self.tasks(name) if one.is_wanted and not one.node_id]

    def check_rest(self):
        """A round over all services finds nothing to do."""
        everything = WorkQueue()
        everything.everything(self.tables)
        dirty_set = everything.take(self.tables, self.now)
        assert control(self.tables.view(), dirty_set, self.now).changes == ()


def start(wanted=None, cluster=None):
    """The service runs on n1, which the scheduler would not choose again: it has the most tasks."""
    cluster = cluster or DataCluster()
    cluster.deploy(wanted or with_data())
    cluster.pass_time(60)
    cluster.deploy(spec(5, name="other", placement=constraints("node.id==n1")))
    cluster.pass_time(60)
    assert cluster.running()[0].node_id == "n1"
    return cluster
