"""An overlay whose subnets are far apart."""

from functools import partial

import pytest

from tests.real.swarm import DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

#: Five addresses in each, so the service needs two.  Docker's client sends them in any order.
_SUBNETS = ("--subnet=10.1.81.0/29", "--subnet=172.30.81.0/29", "--subnet=192.168.81.0/29")
_SERVE = ("busybox", "sh", "-c", "exec httpd -fvv -p 80 -h /etc 2>&1")


def _fetches(swarm: RealSwarm, number: int, container: str, *hosts: str) -> bool:
    script = " && ".join(f"timeout 2 wget -qO- 'http://{host}/hostname'" for host in hosts)
    return bool(swarm.engine_docker(number, "exec", container, "sh", "-c", script))


@pytest.mark.parametrize("options", ["", "--internal --ipv6 --opt encrypted"])
def test_all_subnets_are_one_network(swarm: RealSwarm, options: str) -> None:
    overlay = ("network", "create", "-d", "overlay", "--attachable")
    swarm.docker(1, *overlay, *_SUBNETS, *options.split(), "wide")
    swarm.docker(3, "run", "-d", "--name", "plain", *_SERVE)
    swarm.docker(3, "network", "connect", "--ip", "192.168.81.6", "wide", "plain")
    # With a published port, the default route of an internal network's task leads to another one.
    create = ("service", "create", "-d", "--no-resolve-image", "--init", "-p", "8080:80")
    create += ("--label=swarmd.ipv6=yes",)
    swarm.docker(1, *create, "--name", "web", "--replicas", "5", "--network", "wide", *_SERVE)
    tasks = swarm.settled("web", 5)
    form = "{{with .NetworkSettings.Networks.wide}}{{.IPAddress}} [{{.GlobalIPv6Address}}]{{end}}"
    shown = [swarm.docker(t.place, "inspect", "-f", form, t.container_id).split() for t in tasks]
    assert len({ipv4.partition(".")[0] for ipv4, _ in shown}) > 1
    targets = [address for both in shown for address in both if address != "[]"]
    form = "{{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}"
    vips = swarm.docker(1, "service", "inspect", "-f", form, "web").split()
    targets += [f"[{vip.partition('/')[0]}]" for vip in vips if ":" in vip]
    for client in [(3, "plain"), *((task.place, task.container_id) for task in tasks)]:
        reaches = partial(_fetches, swarm, *client, *targets, "web", "plain")
        swarm.eventually(f"{client} reaches all of {targets}", reaches)
    seen = swarm.docker(3, "logs", "plain")
    assert all(f":{ipv4}]" in seen or ipv6 in seen for ipv4, ipv6 in shown), (
        f"clients are hidden: {seen}"
    )
    members = swarm.docker(3, "network", "inspect", "-f", "{{len .Containers}}", "wide")
    assert int(members) == 1 + sum(task.place == 3 for task in tasks)

    swarm.docker(3, "network", "disconnect", "wide", "plain")
    with pytest.raises(DockerError):
        _fetches(swarm, 3, "plain", targets[0])
    swarm.docker(3, "rm", "-f", "plain")
    swarm.docker(1, "service", "rm", "web")
    swarm.eventually("it is free", lambda: bool(swarm.docker(1, "network", "rm", "wide")))
    listing = ["sh", "-c", "ip route; nft list tables; iptables -S; ip6tables -S"]

    def is_clean(number: int) -> bool:
        left = swarm.lab.run(swarm.host(number), listing)
        return not any(word in left for word in (".81.", "swarmd_segments", "0x5c000000"))

    for number in swarm.numbers:
        swarm.eventually("nothing is left", partial(is_clean, number))


def test_encrypted_segments_cannot_be_combined_with_macvlan(swarm: RealSwarm) -> None:
    def docker(line: str) -> str:
        return swarm.docker(1, *line.split())

    subnets = "--subnet=10.1.82.0/28 --subnet=172.30.82.0/28"
    docker(f"network create -d overlay --attachable --opt encrypted {subnets} secret")
    docker("network create -d macvlan --scope swarm -o parent=eth0 --subnet 10.68.0.0/24 lan")
    docker("network create -d macvlan -o parent=eth0 --subnet 10.69.0.0/24 own")
    docker("create --name inside --network secret busybox true")
    docker("create --name outside --network own busybox true")
    for line in (
        "service create -d --no-resolve-image --network lan --network secret busybox true",
        "create --network own --network secret busybox true",
        "network connect own inside",
        "network connect secret outside",
    ):
        with pytest.raises(DockerError, match=r"secret is encrypted .* macvlan network (lan|own):"):
            docker(line)
    docker("network connect bridge inside")
    docker("rm inside outside")
    docker("network rm lan own")
    swarm.eventually("it is free", lambda: bool(docker("network rm secret")))
