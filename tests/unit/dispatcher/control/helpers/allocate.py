"""The helpers of `test_allocate` that other tests use too."""

from swarmd.model.ids import NetworkID
from swarmd.model.network import IPAMConfig, Network, NetworkSpec
from swarmd.model.spec import NetworkAttachmentConfig
from swarmd.store.entry import PutNetwork
from tests.unit.dispatcher.cluster import Cluster


def with_network(cluster: Cluster, name: str, subnet: str = "") -> None:
    configs = (IPAMConfig(subnet=subnet),) if subnet else ()
    made = NetworkSpec(name=name, labels={}, ipam_configs=configs)
    cluster.commit(PutNetwork(record=Network(id=NetworkID(name), spec=made)))
    cluster.think()


def attached(*networks: str) -> tuple[NetworkAttachmentConfig, ...]:
    return tuple(NetworkAttachmentConfig(target=name) for name in networks)
