"""Secrets and configs go to the nodes whose tasks use them, and to no other."""

import msgspec
import pytest

from swarmd.ca.crypto import X509Crypto
from swarmd.dispatcher.payloads import payload_for
from swarmd.errors import NotFoundError, NotPermittedError, WireError
from swarmd.model.assignment import PayloadData, PayloadRequest
from swarmd.model.ids import ConfigID, NodeID, SecretID
from swarmd.model.payload import Config, PayloadSpec, Secret, seal
from swarmd.model.spec import ConfigReference, ContainerSpec, Driver, SecretReference, TaskSpec
from swarmd.model.task import TaskState
from swarmd.store.entry import Delete, Kind, PutConfig, PutSecret
from tests.unit.dispatcher.cluster import Cluster, spec

CRYPTO = X509Crypto()
KEY = bytes(range(32))
PASSWORD = Secret(
    id=SecretID("s1"),
    spec=PayloadSpec(name="password", labels={}),
    sealed=seal(CRYPTO, KEY, b"tell nobody"),
    key=KEY,
)
SETTINGS = Config(
    id=ConfigID("c1"),
    spec=PayloadSpec(name="settings", labels={}, templating=Driver(name="golang")),
    data=b"{{.Node.Hostname}}",
)
CONTAINER = ContainerSpec(
    image="busybox",
    secrets=(SecretReference(secret_id="s1", secret_name="password"),),
    configs=(ConfigReference(config_id="c1", config_name="settings"),),
)


class Scene:
    """One task on n1 or n2 that uses a secret and a config."""

    def __init__(self) -> None:
        self.cluster = Cluster(nodes=2)
        self.cluster.commit(PutSecret(record=PASSWORD), PutConfig(record=SETTINGS))
        self.cluster.deploy(
            msgspec.structs.replace(
                spec(1), task_template=TaskSpec(container_spec=CONTAINER, force_update=0)
            )
        )
        [self.task] = self.cluster.tasks()

    def asks(self, kind: str, payload_id: str, *, by: str = "") -> PayloadData:
        request = PayloadRequest(
            session_id="session", task_id=self.task.id, kind=kind, id=payload_id
        )
        node_id = NodeID(by) or self.task.node_id
        return payload_for(self.cluster.tables.view(), CRYPTO, node_id, request)


def test_the_node_of_a_task_gets_what_the_task_uses() -> None:
    scene = Scene()
    assert scene.asks("secret", "s1") == PayloadData(data=b"tell nobody")
    assert scene.asks("config", "c1") == PayloadData(
        data=b"{{.Node.Hostname}}", templating="golang"
    )


def test_other_nodes_are_refused_the_payload() -> None:
    scene = Scene()
    other = "n1" if scene.task.node_id == "n2" else "n2"
    with pytest.raises(NotPermittedError, match="is not assigned to node"):
        scene.asks("secret", "s1", by=other)


@pytest.mark.parametrize(
    ("kind", "payload_id"), [("secret", "s2"), ("secret", "c1"), ("config", "s1"), ("", "s1")]
)
def test_a_task_gets_only_what_its_spec_names(kind: str, payload_id: str) -> None:
    with pytest.raises(NotPermittedError, match="does not use"):
        Scene().asks(kind, payload_id)


def test_an_ended_or_stopping_task_gets_no_payload() -> None:
    scene = Scene()
    scene.cluster.set_status(scene.task, TaskState.FAILED)
    with pytest.raises(NotPermittedError, match="has ended"):
        scene.asks("secret", "s1")
    scene = Scene()
    scene.cluster.remove("web")
    with pytest.raises(NotPermittedError, match="is being stopped"):
        scene.asks("secret", "s1")


def test_the_error_names_a_removed_or_destroyed_payload() -> None:
    scene = Scene()
    scene.cluster.commit(Delete(kind=Kind.SECRET, id="s1"))
    with pytest.raises(NotFoundError, match="secret s1 not found"):
        scene.asks("secret", "s1")
    scene.cluster.commit(PutSecret(record=msgspec.structs.replace(PASSWORD, key=b"")))
    with pytest.raises(WireError, match="the key of secret password was destroyed"):
        scene.asks("secret", "s1")


def test_the_repr_of_a_response_hides_its_data() -> None:
    assert repr(PayloadData(data=b"tell nobody")) == "PayloadData(11 bytes)"
