"""A published port changes neither where a task may connect to, nor how its connections behave."""

import subprocess
from functools import partial

import pytest

from tests.real.neighbours import Neighbours
from tests.real.swarm import DockerError

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

OUTSIDE = 4
#: Answers with the address of its client, and has a large file.
WEB = (
    "mkdir -p /www/cgi-bin; dd if=/dev/zero of=/www/big bs=1024 count=512; cd /www/cgi-bin; "
    "printf '#!/bin/sh\\necho; echo $REMOTE_ADDR\\n' >index.cgi; chmod +x index.cgi; "
    "exec httpd -f -h /www -p 0.0.0.0:80"
)


@pytest.fixture
def outside(swarm, tmp_path):
    """The address of a web server on a machine outside the swarm."""
    (tmp_path / "index.html").write_text("outside")
    (tmp_path / "big").write_bytes(bytes(100_000))
    argv = ["busybox", "httpd", "-f", "-p", "8999", "-h", str(tmp_path)]
    server = swarm.lab.popen(swarm.host(OUTSIDE), argv, output=subprocess.DEVNULL)
    swarm.eventually("it answers", partial(swarm.answers, 1, swarm.ip(OUTSIDE), 8999))
    yield f"{swarm.ip(OUTSIDE)}:8999"
    server.kill()
    server.wait()


def create(swarm, name, *flags, script=WEB):
    place = ("--constraint", f"node.hostname=={swarm.host(3)}")
    command = ("service", "create", "-d", "--no-resolve-image", "--init", "--name", name)
    swarm.docker(1, *command, *place, *flags, "busybox", "sh", "-c", script)
    (task,) = swarm.settled(name, 1)
    return task.container_id


def inside(swarm, container, script):
    return swarm.engine_docker(3, "exec", container, "sh", "-c", script).strip()


def reaches(swarm, container, target):
    try:
        inside(swarm, container, f"timeout 4 wget -qO- {target}")
    except DockerError:
        return False
    return True


def check_clients(swarm, port):
    """An outside client is seen and gets a long answer through each node, as do the nodes."""
    for number in swarm.numbers:
        ask = partial(swarm.asked, OUTSIDE, swarm.ip(number), port)
        swarm.eventually("the task sees its client", lambda ask=ask: ask() == swarm.ip(OUTSIDE))
        for client in (OUTSIDE, number):
            fetch = f"curl -s -m 20 http://{swarm.ip(number)}:{port}/big | wc -c"
            assert int(swarm.lab.run(swarm.host(client), ["sh", "-c", fetch])) == 512 * 1024


def test_a_task_of_an_internal_network_answers_its_clients_and_connects_to_nobody_else(
    swarm, outside
):
    swarm.docker(1, "network", "create", "-d", "overlay", "--internal", "back")
    swarm.docker(1, "network", "create", "-d", "overlay", "front")
    at_once = f"timeout 2 wget -qO /leaked {outside}; {WEB}"
    closed = create(swarm, "closed", "--network=back", "-p", "8080:80", script=at_once)
    other = create(swarm, "other", "--network=back", "--network=front", "-p", "8081:80")
    check_clients(swarm, 8080)
    check_clients(swarm, 8081)
    assert inside(swarm, closed, "cat /leaked; true") == ""
    assert reaches(swarm, closed, "other")

    for target in (outside, f"{swarm.ip(3)}:8081", f"{swarm.ip(1)}:8081"):
        assert reaches(swarm, other, target), target
        assert not reaches(swarm, closed, target), target


def test_tasks_reach_each_other_through_the_ingress_network_only_as_outside_clients_do(swarm):
    neighbours = Neighbours(swarm, callers=(1, 3), server=3)
    setting = "net.bridge.bridge-nf-call-iptables"
    hosts = [partial(swarm.lab.run, swarm.host(number)) for number in swarm.numbers]
    before = hosts[0](["sysctl", "-n", setting]).strip()
    try:
        for value in "01":
            for host in hosts:
                host(["sysctl", f"{setting}={value}"])
            for number in (1, 3):
                neighbours.check_open_ways(number)
                assert neighbours.list_leaks(number) == [], (number, value)
    finally:
        for host in hosts:
            host(["sysctl", f"{setting}={before}"])


def test_a_published_task_has_the_mtu_of_its_network(swarm, outside):
    mtu = ("--opt", "com.docker.network.driver.mtu=1200", "--subnet", "10.88.0.0/24")
    swarm.docker(1, "network", "create", "-d", "overlay", *mtu, "narrow")
    by_tcp = create(swarm, "tcp", "--network=narrow", "-p", "8080:80")
    by_udp = create(swarm, "udp", "--network=narrow", "-p", "8081:80", "-p", "8081:80/udp")
    usual = create(swarm, "usual", "-p", "8082:80")
    default = partial(inside, swarm, script="ip route | grep default")
    assert default(by_tcp).startswith("default via 10.88.0.")
    assert not default(by_udp).startswith("default via 10.88.0.")
    check_clients(swarm, 8080)
    check_clients(swarm, 8081)

    # Like some VPNs, the way from the server drops long packets without a word.
    nft = partial(swarm.lab.run, swarm.host(OUTSIDE))
    chain = (
        "chain out { type filter hook output priority 0; tcp sport 8999 ip length > 1200 drop; }"
    )
    nft(["ip", "link", "set", "eth0", "gso_max_segs", "1"])
    nft(["nft", f"table ip narrow {{ {chain}; }}"])
    try:
        assert not reaches(swarm, usual, f"{outside}/big")
        for container in (by_tcp, by_udp):
            assert reaches(swarm, container, f"{outside}/big")
    finally:
        nft(["nft", "delete table ip narrow"])
        nft(["ip", "link", "set", "eth0", "gso_max_segs", "65535"])


def test_answers_by_a_tasks_own_network_reach_every_kind_of_client(swarm):
    swarm.docker(1, "network", "create", "-d", "overlay", "back")
    web = create(swarm, "web", "--network=back", "-p", "8080:80")
    setting = "net.bridge.bridge-nf-call-iptables"
    hosts = [partial(swarm.lab.run, swarm.host(number)) for number in swarm.numbers]
    before = hosts[0](["sysctl", "-n", setting]).strip()
    policy = hosts[2](["iptables", "-S", "FORWARD"]).split()[2]
    hosts[2](["iptables", "-P", "FORWARD", "DROP"])
    try:
        for value in "01":
            for host in hosts:
                host(["sysctl", f"{setting}={value}"])
            check_clients(swarm, 8080)
            for target in (f"{swarm.ip(1)}:8080", f"{swarm.ip(3)}:8080"):
                assert reaches(swarm, web, target)
                plain = ("run", "--rm", "busybox", "timeout", "5", "wget", "-qO-", target)
                assert swarm.engine_docker(3, *plain).strip()
    finally:
        hosts[2](["iptables", "-P", "FORWARD", policy])
        for host in hosts:
            host(["sysctl", f"{setting}={before}"])

    # A host that ignores foreign ARP requests, and a task that has yet to ask for its gateway.
    create(swarm, "later", "--network=back", "-p", "8081:80")
    hosts[2](["sysctl", "net.ipv4.conf.all.arp_ignore=2"])
    try:
        check_clients(swarm, 8081)
    finally:
        hosts[2](["sysctl", "net.ipv4.conf.all.arp_ignore=0"])


def test_a_published_task_knows_its_own_address_and_interfaces_and_outlasts_a_pause(swarm):
    for name, subnet in (("back", "10.88.1.0/24"), ("front", "10.88.2.0/24")):
        swarm.docker(1, "network", "create", "-d", "overlay", "--subnet", subnet, name)
    option = "driver-opt=com.docker.network.endpoint"
    sysctl = "net.ipv4.conf.IFNAME.log_martians=1"
    flags = (
        *("--network=back", f"--network=name=front,{option}.ifname=out,{option}.sysctls={sysctl}"),
        *("-p", "8080:80", "--host", "outside:host-gateway", "--health-interval=1h"),
        *("--health-cmd=true", "--health-start-period=1m", "--health-start-interval=1s"),
    )
    web = create(swarm, "web", *flags, script=f"cp /etc/hosts /at-start; {WEB}")
    run = partial(inside, swarm, web)
    own = [run(f"ip -o -4 address show {name}").split()[3] for name in ("eth0", "out")]
    assert [address[:8] for address in own] == ["10.88.1.", "10.88.2."]
    assert run("ls /sys/class/net").split() == ["eth0", "eth1", "lo", "out"]
    assert run("cat /proc/sys/net/ipv4/conf/out/log_martians") == "1"

    assert run("hostname") == web[:12]
    listed = run("grep $(hostname) /at-start | cut -f1").split()
    assert listed == [address.removesuffix("/24") for address in own]
    plain = ("run", "--rm", "--add-host=outside:host-gateway", "busybox")
    engines_line = swarm.engine_docker(3, *plain, "grep", "outside", "/etc/hosts").strip()
    assert run("echo >>/etc/hosts && grep outside /etc/hosts") == engines_line

    def read_error():
        (task,) = swarm.get(1, "/tasks")
        assert task["Status"]["State"] == "running"
        return task["Status"].get("Err", "")

    def is_refused():
        fetch = f"curl -s -m 2 http://{swarm.ip(1)}:8080/; echo $?"
        return swarm.lab.run(swarm.host(OUTSIDE), ["sh", "-c", fetch]).strip() == "7"

    answers = partial(swarm.answers, OUTSIDE, swarm.ip(1), 8080)
    swarm.eventually("it answers", answers)
    swarm.engine_docker(3, "pause", web)
    swarm.eventually("the pause is known", lambda: "paused" in read_error())
    swarm.eventually("no client waits for it", is_refused)
    swarm.engine_docker(3, "unpause", web)
    swarm.eventually("it answers again", answers)
    assert swarm.engine_docker(3, "inspect", "-f", "{{.State.Health.Status}}", web) == "unhealthy\n"
    assert read_error() == ""


def test_a_udp_server_has_its_default_route_in_the_ingress_network(swarm):
    """An engine before version 28 takes the network whose id is the first, so there are several."""
    flags = ["-p", "8053:53/udp"]
    for number in range(5):
        swarm.docker(1, "network", "create", "-d", "overlay", f"back{number}")
        flags.append(f"--network=back{number}")
    server = create(swarm, "dns", *flags)
    form = "{{.NetworkSettings.Networks.ingress.IPAddress}}"
    address = swarm.docker(3, "inspect", "-f", form, server).strip()
    route = f"ip route get {swarm.ip(OUTSIDE)}"
    swarm.eventually(
        "it answers from there", lambda: address in inside(swarm, server, route).split()
    )


def test_a_running_task_gains_and_loses_ports_of_the_mesh(swarm):
    second = "mkdir /second; echo second >/second/index.html; httpd -h /second -p 81"
    container = create(swarm, "web", "-p", "8080:80", script=f"{second}; {WEB}")
    swarm.eventually("it answers", partial(swarm.answers, OUTSIDE, swarm.ip(1), 8080))
    swarm.docker(1, "service", "update", "-d", "--publish-add=8081:81", "--publish-rm=80", "web")
    for number in swarm.numbers:
        ask = partial(swarm.asked, OUTSIDE, swarm.ip(number))
        swarm.eventually("the new port answers", lambda ask=ask: ask(8081) == "second")
        assert not swarm.answers(OUTSIDE, swarm.ip(number), 8080)
    assert [task.container_id for task in swarm.settled("web", 1)] == [container]


def test_each_port_of_a_wide_range_leads_to_the_same_port_of_the_task(swarm):
    last = "mkdir /last; echo last >/last/index.html; httpd -h /last -p 9150"
    script = f"{last}; {WEB.replace(':80', ':9000')}"
    create(swarm, "wide", "-p", "9000-9150:9000-9150", script=script)
    check_clients(swarm, 9000)
    assert swarm.asked(OUTSIDE, swarm.ip(1), 9150) == "last"
    swarm.docker(1, "service", "scale", "--detach", "wide=2")
    swarm.settled("wide", 2)
    check_clients(swarm, 9000)
    assert {swarm.asked(OUTSIDE, swarm.ip(1), 9150) for _ in range(4)} == {"last"}


def test_half_closed_connections_are_tracked_for_an_hour_unless_a_service_says_otherwise(swarm):
    setting = "net.netfilter.nf_conntrack_tcp_timeout_close_wait"
    swarm.docker(1, "network", "create", "-d", "overlay", "back")
    usual = create(swarm, "usual", "--network=back", "-p", "8080:80")
    own = create(swarm, "own", "--network=back", f"--sysctl={setting}=90")
    read = f"sysctl -n {setting}"
    swarm.eventually("it is raised", lambda: inside(swarm, usual, read) == "3600")
    assert inside(swarm, own, f"wget -qO /dev/null usual; {read}") == "90"
    for number in swarm.numbers:
        assert swarm.lab.run(swarm.host(number), read.split()).strip() == "3600"
