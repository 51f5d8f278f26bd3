"""Networks and names of stacks that are deployed by Docker's own client."""

from functools import partial
from pathlib import Path

import pytest

from tests.real.swarm import SLEEP, DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

_STACK = """
version: "3.8"
services:
  web:
    image: busybox
    init: true
    command: httpd -f -p 80 -h /etc
    ports: ["8080:80"]
    networks: [six, lan]
    deploy: {placement: {constraints: [node.role == worker]}}
networks:
  six:
    attachable: true
    driver_opts: {encrypted: "true"}
    ipam: {config: [{subnet: 10.71.0.0/24}, {subnet: "fd00:71::/120"}]}
  lan:
    driver: macvlan
    driver_opts: {parent: eth0}
    ipam: {config: [{subnet: 10.70.0.0/24}]}
"""


def test_a_stack_file_gets_ipv6_encryption_and_macvlan(swarm: RealSwarm, tmp_path: Path) -> None:
    (file := tmp_path / "stack.yml").write_text(_STACK)
    swarm.docker(1, "stack", "deploy", "-d", "--resolve-image=never", "-c", str(file), "s")
    (task,) = swarm.settled("s_web", 1)
    assert "10.70.0.2/24" in swarm.docker(3, "exec", task.container_id, "ip", "address")
    swarm.eventually("the port answers", partial(swarm.answers, 4, swarm.ip(1), 8080))
    shown = swarm.docker(3, "network", "inspect", "-f", "{{.EnableIPv6}} {{.Options}}", "s_six")
    assert shown.startswith("true")
    assert "encrypted" in shown

    run = ("run", "--rm", "--network", "s_six", "--ip6")
    ask = "ip address; timeout 50 sh -c 'until ping -6 -c1 -W1 -s 3000 tasks.web; do :; done'"
    assert "fd00:71::77/120" in swarm.docker(1, *run, "fd00:71::77", "busybox", "sh", "-c", ask)
    assert "s_web.1." in swarm.docker(1, *run, "fd00:71::78", "busybox", "nslookup", "fd00:71::3")
    with pytest.raises(DockerError, match="is fd00:71::14, not fd00:71::20"):
        swarm.docker(1, *run, "fd00:71::20", "--ip", "10.71.0.20", "busybox")
    with pytest.raises(DockerError, match="between fd00:71:: and fd00:71::ff"):
        swarm.docker(1, *run, "fd00:71::100", "busybox")


def test_mistakes_with_macvlan_are_explained_and_spare_the_hosts(swarm: RealSwarm) -> None:
    lan = swarm.ip(1).rpartition(".")[0]
    create = ("network", "create", "-d", "macvlan", "--scope", "swarm", "--subnet", f"{lan}.0/24")
    with pytest.raises(DockerError, match="--gateway outside the range"):
        swarm.docker(1, *create, "--ip-range", f"{lan}.53/32", "lan")
    # The range begins with the addresses of two nodes.
    span = ("--ip-range", f"{swarm.ip(2)}/30", "--gateway", f"{lan}.1")
    swarm.docker(1, *create, *span, "-o", "parent=eth9", "lan")
    once = ("--no-resolve-image", "--restart-condition", "none", "--network", "lan")
    swarm.docker(1, "service", "create", "-d", "--name", "web", *once, *SLEEP)
    swarm.eventually(
        "service ps names the interface",
        lambda: "no interface eth9" in swarm.docker(1, "service", "ps", "--no-trunc", "web"),
    )
    task = swarm.docker(1, "service", "ps", "-q", "web").strip()
    assert f"{lan}.14/24" in swarm.docker(1, "inspect", task)


_DATABASE = """
version: "3.8"
services:
  db:
    image: busybox
    init: true
    command: httpd -f -p 80 -h /etc
    hostname: "STACK-{{.Task.Slot}}"
    deploy: {placement: {constraints: [node.role == ROLE]}}
networks:
  default: {name: shared, external: true}
"""


def test_stacks_in_one_network_find_their_own_db_and_all_host_names(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    swarm.docker(1, "network", "create", "-d", "overlay", "shared")
    for stack, role in (("one", "manager"), ("two", "worker")):
        (file := tmp_path / stack).write_text(
            _DATABASE.replace("STACK", stack).replace("ROLE", role)
        )
        swarm.docker(1, "stack", "deploy", "-d", "--resolve-image=never", "-c", str(file), stack)
    (task,) = swarm.settled("one_db", 1)

    def answers(names: str) -> set[str]:
        ask = f"for name in {names}; do timeout 5 wget -qO- $name/hostname || exit; done"
        return set(swarm.docker(task.place, "exec", task.container_id, "sh", "-c", ask).split())

    swarm.eventually("both answer", lambda: answers("one_db two-1") == {"one-1", "two-1"})
    assert answers("db db db db tasks.db tasks.db") == {"one-1"}
