"""Encrypted networks: nothing of them is readable between the hosts, whatever happens to the tunnel."""

import re
import signal

import pytest

from tests.real.networking.wiretap import SECRET, await_enforcement, takes_clear_frames, tapped
from tests.real.routed import swarmd
from tests.real.swarm import RealSwarm, Running

pytestmark = pytest.mark.real

_TALK = f"while :; do echo {SECRET} | nc -lp 80; done"
_KEY = ("wg", "show", "swg0", "public-key")


def asks(swarm: RealSwarm, asker: Running, address: str) -> bool:
    """Whether a task hears the words from another."""
    said = swarm.engine_docker(
        asker.place,
        "exec",
        asker.container_id,
        "sh",
        "-c",
        f"nc -w 2 {address} 80 </dev/null || true",
    )
    return said.strip() == SECRET


def place_of(swarm: RealSwarm, task: Running) -> str:
    form = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    return swarm.engine_docker(task.place, "inspect", "-f", form, task.container_id).strip()


def talking(swarm: RealSwarm, network: str, *options: str) -> tuple[Running, str]:
    """A task, and the address of another on another host, in a network of their own."""
    swarm.docker(1, "network", "create", "-d", "overlay", *options, network)
    talk = ("--mode", "global", "--network", network, "busybox", "sh", "-c", _TALK)
    swarm.docker(1, "service", "create", "-d", "--stop-signal", "KILL", "--name", "talk", *talk)
    tasks = {task.place: task for task in swarm.settled("talk", 3)}
    return tasks[1], place_of(swarm, tasks[2])


def removed(swarm: RealSwarm, network: str) -> None:
    swarm.docker(1, "service", "rm", "talk")
    swarm.eventually(
        "the network is free", lambda: not swarm.docker(1, "network", "rm", network) or True
    )


def test_the_tap_reads_what_is_not_encrypted(swarm: RealSwarm) -> None:
    with tapped(swarm, 1) as counts:
        task, there = talking(swarm, "open")
        swarm.eventually("the words arrive", lambda: asks(swarm, task, there))
    swarm.eventually("a forged frame arrives", lambda: takes_clear_frames(swarm, "open"))
    assert counts["readable"]
    assert not counts["tunnel"], "private hosts need no tunnel"
    removed(swarm, "open")


def test_nothing_is_readable_between_hosts_at_any_moment(swarm: RealSwarm) -> None:
    with tapped(swarm, 1) as counts:
        task, there = talking(swarm, "sealed", "--opt", "encrypted")

        def hears() -> bool:
            return asks(swarm, task, there)

        swarm.eventually("the words arrive", hears)
        assert not takes_clear_frames(swarm, "sealed")
        swarm.lab.run(swarm.host(1), ["ip", "link", "del", "swg0"])
        swarm.eventually("the words arrive after the tunnel was deleted", hears)
        key = swarm.lab.run(swarm.host(2), _KEY)
        swarm.daemons[2].end(signal.SIGKILL)
        assert hears(), "the tunnel stands while swarmd is away"
        swarm.lab.run(swarm.host(2), ["ip", "link", "del", "swg0"])
        assert not hears(), "without a tunnel nothing is sent"
        swarm.daemons[2].start()
        swarm.eventually("the words arrive when swarmd is back", hears)
        assert swarm.lab.run(swarm.host(2), _KEY) != key, "the capture covers a change of key"
    assert not counts["readable"]
    assert counts["tunnel"], "the tap sees the way between the hosts"
    removed(swarm, "sealed")
    for number in (1, 2):
        swarm.eventually(
            "the tunnel goes with the last encrypted network",
            lambda number=number: "swg0" not in swarm.lab.run(swarm.host(number), ["ip", "link"]),  # type: ignore[misc]  # bound now
        )


def test_encrypt_data_covers_running_networks_between_nodes_with_different_ports(
    swarm: RealSwarm,
) -> None:
    def restart(*flags: str) -> None:
        swarm.daemons[2].end()
        swarm.daemons[2].flags = flags
        swarm.start(2)

    def listens_on(port: int) -> bool:
        return int(swarm.lab.run(swarm.host(2), ["wg", "show", "swg0", "listen-port"])) == port

    restart("--encrypted-port", "51999")
    task, there = talking(swarm, "unasked")
    swarmd(swarm, "swarm", "update", "--encrypt-data")
    await_enforcement(swarm)
    assert not takes_clear_frames(swarm, "ingress")
    with tapped(swarm, 1, port=51999) as counts:
        swarm.eventually("the words arrive", lambda: asks(swarm, task, there))
        assert listens_on(51999)
        restart()
        swarm.eventually("the tunnel moves to the default port", lambda: listens_on(51820))
        swarm.eventually("the words arrive there", lambda: asks(swarm, task, there))
    assert not counts["vxlan"]
    assert counts["tunnel"]

    swarmd(swarm, "swarm", "update", "--encrypt-data=false")
    traces = ["sh", "-c", "ip link; ip rule; ip route show table all; nft list tables; iptables -S"]
    swarm.eventually(
        "nothing of the tunnel is left",
        lambda: not re.search("swg0|520[34]|swarmd_pairs", swarm.lab.run(swarm.host(1), traces)),
    )
    swarm.eventually("the words arrive without it", lambda: asks(swarm, task, there))
    removed(swarm, "unasked")
