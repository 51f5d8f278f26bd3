"""Two hundred secrets in one service, one of the largest size; a host that reboots has them again."""

import docker
import pytest
from docker.types import ContainerSpec, Placement, RestartPolicy, SecretReference, TaskTemplate

from tests.real.swarm import SLEEP, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

COUNT = 200
LARGEST = 500 * 1024 - 1
WORKER = 3
SIZES = {LARGEST: 1, 3: COUNT - 1}


def test_a_service_has_two_hundred_secrets_also_after_its_host_was_restarted(
    swarm: RealSwarm,
) -> None:
    client = docker.APIClient(swarm.daemons[1].url)
    secrets = []
    for number in range(COUNT):
        data = b"abc" if number else bytes(LARGEST)
        identity = client.create_secret(f"s{number}", data)["ID"]
        secrets.append(SecretReference(identity, f"s{number}", mode=0o400))
    image, *command = SLEEP
    template = TaskTemplate(
        ContainerSpec(image, command, secrets=secrets),
        placement=Placement([f"node.hostname=={swarm.host(WORKER)}"]),
        restart_policy=RestartPolicy("any", delay=0),
    )
    client.create_service(template, "reader")
    client.close()
    assert _sizes(swarm) == SIZES

    (before,) = swarm.settled("reader", 1)
    swarm.lab.poweroff(swarm.host(WORKER))
    swarm.lab.poweron(swarm.host(WORKER))
    swarm.start(WORKER)
    swarm.eventually("another task runs there", lambda: before not in swarm.settled("reader", 1))
    assert _sizes(swarm) == SIZES


def _sizes(swarm: RealSwarm) -> dict[int, int]:
    """Size → how many secrets of it the container of the one task has."""
    (task,) = swarm.settled("reader", 1)
    code = "stat -c %s /run/secrets/*"
    found = swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", code).split()
    return {int(size): found.count(size) for size in set(found)}
