"""The helpers of `test_spared` that other tests use too."""

from msgspec.structs import replace

from swarmd.api.writes import node as decide_node
from swarmd.model.settings import home_label
from swarmd.model.task import Task
from tests.unit.dispatcher.cluster import Cluster


def switch_home(cluster: Cluster, task: Task) -> None:
    label = home_label("web", 1)
    other = "n2" if task.node_id != "n2" else "n3"
    cluster.change_node(other, labels={label: "yes"})
    node = cluster.tables.nodes()[task.node_id]
    decide = decide_node.update(node.id, node.meta.version, replace(node.spec, labels={}), {})
    cluster.commit(*decide(cluster.tables.view(), cluster.now))
