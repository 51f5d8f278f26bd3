"""The helpers of `test_relations` that other tests use too."""

import msgspec

from swarmd.cli.commands.explain import told
from swarmd.dispatcher.control.passes import DirtySet, control
from swarmd.explain.service import explain
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster


class Checked(Cluster):
    """Also checks that the work queue has left out no service."""

    def check(self) -> None:
        super().check()
        everything = self.dirty_set(
            DirtySet(services=tuple(self.tables.services()), has_nodes=True)
        )
        assert not control(self.tables.view(), everything, self.now).changes

    def report(self, name: str, state: TaskState, **parts: object) -> None:
        self.set_status(self.tasks(name)[0], state, **parts)
        self.think()

    def errors(self) -> set[str]:
        return {task.status.err for task in self.tasks() if task.is_wanted}

    def explained(self) -> str:
        service = self.tables.services()[self.tasks()[0].service_id]
        return "\n".join(told(msgspec.to_builtins(explain(self.tables, service))))

    def allow(self, name: str, *grants: str) -> None:
        node = self.tables.node(name)
        assert node is not None
        assert node.description is not None
        self.change_node(name, description=msgspec.structs.replace(node.description, grants=grants))
        self.settle()

    def assert_paired(self, count: int) -> None:
        pairs = sorted((task.partners[0].task_id, task.node_id) for task in self.running())
        assert pairs == sorted((task.id, task.node_id) for task in self.running("vpn"))
        assert len(pairs) == count
