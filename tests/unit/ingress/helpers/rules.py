"""The helpers of `test_rules` that other tests use too."""

from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import DataPlane, LocalTask
from tests.planes import CLIENT_3, INGRESS, STACK, WEB_1

WEB = LocalTask(
    task_id=WEB_1,
    service_id=ServiceID("webservice"),
    container_id="c1",
    pid=7,
    addresses={INGRESS: ("10.0.0.101",), STACK: ("10.0.1.101",)},
)
CLIENT = LocalTask(
    task_id=CLIENT_3,
    service_id=ServiceID("client"),
    container_id="c3",
    pid=8,
    addresses={STACK: ("10.0.1.113",)},
)


def container_rules(wanted: DataPlane, task: LocalTask) -> str:
    return changes(None, ContainerRules(wanted).of(task).rules)


def lines(text: str, *words: str) -> list[str]:
    """Lines with all these words in them."""
    return [line for line in text.splitlines() if all(word in line for word in words)]
