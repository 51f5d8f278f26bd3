"""The helpers of `test_features` that other tests use too."""

from collections.abc import Sequence

import msgspec

from tests.unit.dispatcher.cluster import Cluster


def run_version(cluster: Cluster, level: int, names: Sequence[str]) -> None:
    """A swarmd of that level describes the nodes."""
    for name in names:
        node = cluster.tables.node(name)
        assert node is not None
        assert node.description is not None
        said = msgspec.structs.replace(node.description, feature_level=level)
        cluster.change_node(name, description=said)
