"""A node gives a task of `swarmd up` its names, and time for a slow start."""

import json

import pytest
from msgspec.structs import replace

from swarmd.agent.actions import Signal
from swarmd.model.containers.container_options import NETWORK_OF
from swarmd.model.deployment.project import COMPOSE, DOMAIN_NAME, START_DEADLINE
from swarmd.model.mode import Replicated, ServiceMode
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import SECOND, NetworkAttachmentConfig, ServiceSpec
from swarmd.model.task import Attachment, TaskState
from swarmd.wire.container import ContainerHost, container_request
from swarmd.wire.container_names import default_hostname
from swarmd.wire.task_networks import TaskNetworks
from tests.unit.agent.life import Life, local
from tests.unit.agent.scene import T0, container, spec, task

LABELS = {COMPOSE: "yes", START_DEADLINE: "10m", NAMESPACE_LABEL: "shop"}
STOP = Signal(container_id="c1", signal="SIGTERM")
UNHEALTHY = container(health="unhealthy", started_at=T0)
#: Of slot 1.  Users' data depends on it.
HOSTNAME = "bdfa9d61dbfe"


def web(replicas: int = 1, network: str = "own", **parts: object) -> ServiceSpec:
    networks = (NetworkAttachmentConfig(target=network),)
    return ServiceSpec(
        name="shop_web",
        labels=LABELS,
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
        task_template=replace(spec(**parts).task_template, networks=networks),
    )


def test_a_slow_start_is_spared_until_its_deadline() -> None:
    life = Life(local(TaskState.STARTING, container(health="starting"), spec=web()))
    assert life.sees(UNHEALTHY) is None
    assert (life.local.state, life.step.wake_at) == (TaskState.STARTING, T0 + 600 * SECOND)
    assert "has 10m to start" in life.local.memory.status.err
    assert life.at(T0 + 600 * SECOND) == STOP


def test_a_task_that_has_been_healthy_is_not_spared() -> None:
    life = Life(local(TaskState.STARTING, UNHEALTHY, spec=web()))
    life.sees(container(health="healthy"))
    assert (life.local.state, life.local.memory.status.err) == (TaskState.RUNNING, "")
    assert life.sees(UNHEALTHY) == STOP


@pytest.mark.parametrize(
    ("wanted", "hostname", "names"),
    [
        (web(), HOSTNAME, [HOSTNAME, "shop-web-1", "web"]),
        (web(2), HOSTNAME, [HOSTNAME, "shop-web-1"]),
        (web(hostname="web"), "web", ["web", "shop-web-1"]),
        (web(hostname="web", hosts=("127.0.0.1 web",)), "web", ["shop-web-1"]),
        (replace(web(), labels={NAMESPACE_LABEL: "shop"}), None, []),
        (
            replace(web(hostname="mail"), labels=LABELS | {DOMAIN_NAME: "example.com"}),
            "mail",
            ["mail.example.com mail", "shop-web-1", "web"],
        ),
    ],
)
def test_own_names_lead_to_the_projects_network(
    wanted: ServiceSpec, hostname: str | None, names: list[str]
) -> None:
    addresses = {"ingress": "10.0.0.5", "own": "10.1.0.5"}
    attached = tuple(Attachment(network_id=key, addresses=(ip,)) for key, ip in addresses.items())
    host = ContainerHost(cluster_id="c", node_id="n", api_version=(1, 51))
    request = container_request(replace(task(), attachments=attached), wanted, host, TaskNetworks())
    body = json.loads(request.body)
    entries = [entry.split(":") for entry in body["HostConfig"].get("ExtraHosts", ())]
    assert body.get("Hostname") == hostname
    assert body.get("Domainname") == wanted.labels.get(DOMAIN_NAME)
    assert [name for name, address in entries if address == "10.1.0.5"] == names


def test_a_host_name_belongs_to_a_slot_with_a_network_of_its_own() -> None:
    assert default_hostname(replace(task(2), slot=1), web()) == HOSTNAME
    assert default_hostname(task(2), web()) != HOSTNAME
    assert default_hostname(task(), web(network="host")) == ""
    assert default_hostname(task(), web(labels={NETWORK_OF: "shop_vpn"})) == ""
