"""Containers that are no tasks, in networks of the swarm: how people debug, migrate and run proxies."""

import json
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from swarmd.model.networking.devices import mac_of
from tests.real.swarm import COMMAND_S, SLEEP, WEB, DockerError, RealSwarm
from tools.lab.waits import stretch

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

NET = "back"
SUBNET = "10.91.0.0/24"
PAGE = ("busybox", "sh", "-c", WEB)
_CREATE_WEB = ("service", "create", "-d", "--name=web", "--network", NET, "--replicas=2", *PAGE)
#: Asks again and again, and says how often nobody answered once it is asked to end.
_ASKS = (
    "until [ -e /go ]; do sleep 0.1; done; "
    "n=0; bad=0; trap 'echo $n $bad; exit' TERM; touch /counting; "
    "while :; do timeout 5 wget -qO- http://$1/ >/dev/null || bad=$((bad+1)); n=$((n+1)); done"
)


#: In two steps: the wget of a static busybox resolves nothing.
_FETCH = (
    "found=$(timeout 5 nslookup -type=a $1 | sed -n '/^Name/,$s/^Address.*: //p' | head -n 1); "
    "timeout 3 wget -qO- http://${found:-$1}/"
)


@pytest.fixture
def net(swarm: RealSwarm) -> Iterator[RealSwarm]:
    """A network that takes containers; those of a test go with it."""
    swarm.docker(1, "network", "create", "-d", "overlay", "--attachable", "--subnet", SUBNET, NET)
    yield swarm
    for number in swarm.numbers:
        if left := swarm.docker(number, "ps", "-aq", "--filter", "label=plain").split():
            swarm.docker(number, "rm", "-f", *left)
    swarm.empty()
    # At once: whoever removes the last container may remove the network behind it.
    swarm.eventually(
        "the network is free", lambda: not swarm.docker(1, "network", "rm", NET) or True
    )


def run(
    swarm: RealSwarm, number: int, name: str, *argv: str, image: tuple[str, ...] = SLEEP
) -> str:
    """`docker run --network`; the container's address."""
    options = ("--detach", "--label", "plain", "--name", name, "--network", NET)
    swarm.docker(number, "run", *options, *argv, *image)
    return address(swarm, number, name)


def address(swarm: RealSwarm, number: int, name: str) -> str:
    form = f"{{{{(index .NetworkSettings.Networks {json.dumps(NET)}).IPAddress}}}}"
    return swarm.docker(number, "inspect", "-f", form, name).strip()


def fetched(swarm: RealSwarm, number: int, container: str, host: str) -> str:
    """The page that a container gets there; raises DockerError if it gets none."""
    return swarm.docker(number, "exec", container, "sh", "-c", _FETCH, "sh", host).strip()


def reaches(swarm: RealSwarm, number: int, container: str, *hosts: str) -> None:
    """Returns when it gets a page by each of the names."""
    for host in hosts:
        swarm.eventually(
            f"{container} reaches {host}",
            lambda host=host: bool(fetched(swarm, number, container, host)),  # type: ignore[misc]  # bound now
        )


def test_containers_and_tasks_of_all_hosts_find_one_another_by_every_name(net: RealSwarm) -> None:
    """A proxy on a worker, a shell on a manager, a service, and one that joins while it runs."""
    net.docker(1, *_CREATE_WEB)
    tasks = net.settled("web", 2)
    names = ("--network-alias", "front", "--hostname", "edge")
    proxy = run(net, 3, "proxy", *names, image=PAGE)
    run(net, 2, "shell")
    reaches(net, 3, "proxy", "web", "tasks.web", f"web.{NET}")
    short = net.docker(3, "ps", "-q", "--filter", "name=proxy").strip()
    everywhere = ("proxy", "front", "edge", short, f"proxy.{NET}", proxy)
    reaches(net, 2, "shell", "web", *everywhere)
    reaches(net, tasks[0].place, tasks[0].container_id, *everywhere)
    net.eventually(
        "both tasks answer", lambda: len({fetched(net, 2, "shell", "web") for _ in range(4)}) == 2
    )

    # It resolves names as well, though its engine was not told of our resolver when it was made.
    net.docker(3, "run", "-d", "--label", "plain", "--name", "late", *PAGE)
    net.docker(3, "network", "connect", "--alias", "guest", NET, "late")
    reaches(net, 2, "shell", "guest", "late", address(net, 3, "late"))
    reaches(net, 3, "late", "web")
    net.docker(3, "network", "disconnect", NET, "late")
    with pytest.raises(DockerError):
        fetched(net, 2, "shell", "late")
    pid = net.docker(3, "inspect", "-f", "{{.State.Pid}}", "late").strip()
    tables = ["nsenter", "-t", pid, "-n", "nft", "list", "tables"]
    net.eventually(
        "no rule of ours is left", lambda: "swarmd" not in net.lab.run(net.host(3), tables)
    )
    with pytest.raises(DockerError, match="is not connected to"):
        net.docker(3, "network", "disconnect", NET, "late")


def test_compose_joins_an_external_network_on_a_manager_and_on_a_worker(
    net: RealSwarm, engine_bin: Path, tmp_path: Path
) -> None:
    """The worker does not have the network yet.  Its container is in a local network too."""
    assert (engine_bin / "docker-compose").exists(), "run `tools/get-engine .engine` again"

    def compose(number: int, *argv: str) -> str:
        service = {
            "image": "busybox",
            "command": PAGE[1:],
            "hostname": f"page{number}",
            "labels": ["plain"],
            "networks": {NET: {"aliases": [f"alias{number}"]}}
            | ({"default": {}} if number == 3 else {}),
        }
        project = {"services": {f"app{number}": service}, "networks": {NET: {"external": True}}}
        (tmp_path / "compose.yaml").write_text(json.dumps(project))
        done = subprocess.run(
            [engine_bin / "docker-compose", "-p", "side", *argv],
            cwd=tmp_path,
            env={"DOCKER_HOST": net.daemons[number].url, "DOCKER_CONFIG": str(tmp_path)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=stretch(COMMAND_S),
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    for number in (3, 2):
        compose(number, "up", "-d")
    for here, there in ((3, 2), (2, 3)):
        container = compose(here, "ps", "-q")
        reaches(net, here, container, f"app{there}", f"alias{there}")
        fetch = ("sh", "-c", _FETCH, "sh", f"app{there}")
        assert compose(here, "run", "--rm", f"app{here}", *fetch) == f"page{there}"
        compose(here, "up", "-d")
        assert compose(here, "ps", "-q") == container, "an unchanged container is kept"
    compose(3, "up", "-d", "--force-recreate")
    reaches(net, 2, container, "app3", "side-app3-1")
    for number in (3, 2):
        compose(number, "down")


def test_a_container_s_network_is_shown_as_the_user_made_it(net: RealSwarm) -> None:
    assert run(net, 3, "one", "--ip", "10.91.0.77") == "10.91.0.77"
    form = "{{.HostConfig.NetworkMode}} {{json .NetworkSettings.Networks}}"
    mode, _, networks = net.docker(3, "inspect", "-f", form, "one").partition(" ")
    identity = net.docker(1, "network", "inspect", "-f", "{{.Id}}", NET).strip()
    shown = json.loads(networks)
    assert (mode, list(shown), shown[NET]["NetworkID"]) == (NET, [NET], identity)
    assert net.docker(3, "ps", "--format", "{{.Names}}", "--filter", f"network={NET}") == "one\n"
    members = net.docker(3, "network", "inspect", "-f", "{{json .Containers}}", NET)
    assert [one["Name"] for one in json.loads(members).values()] == ["one"]


def test_a_network_takes_no_containers_unless_it_was_made_for_them(swarm: RealSwarm) -> None:
    swarm.docker(1, "network", "create", "-d", "overlay", "closed")
    for number in (1, 3):
        with pytest.raises(DockerError, match="network closed not manually attachable"):
            swarm.docker(number, "run", "--rm", "--network", "closed", *SLEEP)
        with pytest.raises(DockerError, match="network nowhere not found"):
            swarm.docker(number, "run", "--rm", "--network", "nowhere", *SLEEP)


def test_a_network_in_use_stays_and_an_address_is_free_whoever_removes_the_container(
    net: RealSwarm,
) -> None:
    wished = run(net, 1, "one")
    run(net, 3, "two")
    with pytest.raises(DockerError, match="is in use by task"):
        net.docker(1, "network", "rm", NET)
    net.engine_docker(1, "rm", "-f", "one")
    assert run(net, 1, "three", "--ip", wished) == wished
    net.docker(1, "rm", "-f", "three")
    options = ("--rm", "--network", NET, "--ip", wished, "busybox", "hostname", "-i")
    assert wished in net.docker(3, "run", *options)
    net.eventually("it is free there too", lambda: wished in net.docker(2, "run", *options))
    net.docker(3, "rm", "-f", "two")
    net.docker(3, "network", "inspect", NET)


def test_a_container_with_another_s_address_gets_one_of_its_own_and_keeps_its_names(
    net: RealSwarm,
) -> None:
    """As after a day without its host; here somebody goes past swarmd."""
    taken = run(net, 1, "first", image=PAGE)
    run(net, 2, "shell")
    run(net, 3, "other")
    bridge = "swarmd-" + net.docker(1, "network", "inspect", "-f", "{{.Id}}", NET).strip()
    options = ("--network", bridge, "--ip", taken, "--network-alias", "guest")
    net.engine_docker(3, "run", "-d", "--label", "plain", "--name", "late", *options, *PAGE)
    reaches(net, 2, "shell", "guest", "first")
    assert address(net, 3, "late") != taken
    assert address(net, 1, "first") == taken


def test_a_container_with_a_fixed_address_is_replaced_in_the_order_of_compose(
    net: RealSwarm,
) -> None:
    fixed = run(net, 3, "old", "--ip", "10.91.0.78", image=PAGE)
    run(net, 2, "shell")
    options = ("--label", "plain", "--network", NET, "--ip", fixed, "--name", "new")
    with pytest.raises(DockerError, match="Address already in use"):
        net.docker(1, "create", *options, *PAGE)
    net.docker(3, "create", *options, *PAGE)
    with pytest.raises(DockerError, match="Address already in use"):
        net.docker(3, "start", "new")
    net.docker(3, "rm", "-f", "old")
    net.docker(3, "start", "new")
    assert address(net, 3, "new") == fixed
    reaches(net, 2, "shell", "new", fixed)
    reaches(net, 3, "new", "new")


def _post(swarm: RealSwarm, number: int, target: str, body: object) -> None:
    socket = str(swarm.daemons[number].socket_path)
    argv = ["curl", "-sS", "--fail-with-body", "--unix-socket", socket, "-d", json.dumps(body)]
    argv += ["-H", "Content-Type: application/json", "--noproxy", "*", f"http://localhost{target}"]
    done = subprocess.run(
        argv, capture_output=True, text=True, timeout=stretch(COMMAND_S), check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_container_is_recreated_from_what_inspect_shows(net: RealSwarm) -> None:
    """As Watchtower does it: created with any one of its networks, then connected to each."""
    other = "plain-own"
    net.docker(3, "network", "create", other)
    before = run(net, 3, "proxy", "--network-alias", "door", image=PAGE)
    net.docker(3, "network", "connect", other, "proxy")
    run(net, 2, "shell", image=PAGE)
    for version, first in (("", other), ("/v1.25", NET)):
        (old,) = json.loads(net.docker(3, "inspect", "proxy"))
        assert not old["HostConfig"]["Dns"]
        ends = old["NetworkSettings"]["Networks"]
        net.docker(3, "rm", "-f", "proxy")
        settings = {"EndpointsConfig": {first: ends[first]}}
        body = {**old["Config"], "HostConfig": old["HostConfig"], "NetworkingConfig": settings}
        _post(net, 3, f"{version}/containers/create?name=proxy", body)
        net.docker(3, "network", "disconnect", "--force", first, "proxy")
        for name, end in ends.items():
            wish = {"Container": "proxy", "EndpointConfig": end}
            _post(net, 3, f"{version}/networks/{name}/connect", wish)
        net.docker(3, "start", "proxy")
        assert address(net, 3, "proxy") == before
        reaches(net, 2, "shell", "door")
        reaches(net, 3, "proxy", "shell")
    net.docker(3, "rm", "-f", "proxy")
    net.docker(3, "network", "rm", other)


def test_a_container_that_its_engine_restarts_keeps_its_place_while_swarmd_is_away(
    net: RealSwarm,
) -> None:
    """After a restart of the engine, of the container, and of the host."""
    before = run(net, 3, "proxy", "--restart", "always", image=PAGE)
    run(net, 2, "shell")
    reaches(net, 2, "shell", "proxy")
    net.daemons[3].end()
    net.lab.stop_engine(net.host(3))
    net.lab.start_engine(net.host(3))
    net.start(3)
    reaches(net, 2, "shell", before, "proxy")
    assert address(net, 3, "proxy") == before
    net.docker(3, "restart", "-t", "0", "proxy")
    reaches(net, 2, "shell", "proxy")
    assert address(net, 3, "proxy") == before

    net.lab.poweroff(net.host(3))
    net.eventually("its name leads nowhere", partial(_is_unknown, net, "proxy"))
    net.lab.poweron(net.host(3))
    gateway = "ping -c1 -W5 $(ip route | awk '/^default/ {print $3}')"
    net.awaited("it runs", lambda: net.engine_docker(3, "exec", "proxy", "sh", "-c", gateway))
    net.start(3)
    reaches(net, 2, "shell", "proxy", before)
    # It has learned the MAC address that the engine drew for the bridge, which swarmd has replaced.
    neighbours = net.docker(3, "exec", "proxy", "cat", "/proc/net/arp").splitlines()[1:]
    assert all(row.split()[3] == mac_of(row.split()) for row in neighbours), neighbours


def test_no_request_of_a_container_is_lost_while_swarmd_restarts(net: RealSwarm) -> None:
    """Of what it has resolved: it asks a service's virtual address all the time."""
    net.docker(1, *_CREATE_WEB)
    net.settled("web", 2)
    shown = net.docker(1, "service", "inspect", "-f", "{{json .Endpoint.VirtualIPs}}", "web")
    [vip] = json.loads(shown)
    host = vip["Addr"].partition("/")[0]
    run(net, 3, "client", image=("busybox", "sh", "-c", _ASKS, "sh", host))
    # By name, which waits for the container's rules.  A connection before them would leave an
    # untranslated conntrack entry, and a later one from the same port would fail.
    pages = set()
    net.eventually(
        "both tasks answer", lambda: pages.add(fetched(net, 3, "client", "web")) or len(pages) == 2
    )
    net.docker(3, "exec", "client", "touch", "/go")
    net.awaited("it counts", lambda: net.docker(3, "exec", "client", "ls", "/counting"))
    net.daemons[3].end()
    time.sleep(1)
    net.start(3)
    time.sleep(3)
    net.docker(3, "stop", "client")
    count, failures = net.docker(3, "logs", "client").split()
    assert (int(count) > 50, failures) == (True, "0")


def _is_unknown(swarm: RealSwarm, name: str) -> bool:
    try:
        swarm.docker(2, "exec", "shell", "nslookup", name)
    except DockerError:
        return True
    return False


def test_containers_in_two_subnets_of_a_network_reach_one_another(net: RealSwarm) -> None:
    net.docker(1, "network", "rm", NET)
    subnets = ("--subnet", "10.93.0.0/24", "--subnet", "10.93.1.0/24")
    net.docker(1, "network", "create", "-d", "overlay", "--attachable", *subnets, NET)
    # The docker CLI sends the subnets in any order.
    subnet = run(net, 1, "first", image=PAGE).rpartition(".")[0]
    other = {"10.93.0": "10.93.1.7", "10.93.1": "10.93.0.7"}[subnet]
    assert run(net, 2, "second", "--ip", other, image=PAGE) == other
    reaches(net, 1, "first", "second")
    reaches(net, 2, "second", "first")
