"""The package on two hosts with Debian's own firewalls, which only the doctor's advice opens."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.booted import ADDRESS, NEIGHBOUR, Booted, booted
from tests.real.packages import newest

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

_FIREWALLS = Path(__file__).parents[3] / ".firewalls"
_SERVE = ("busybox", "sh", "-c", "hostname >/index.html; exec httpd -f -h /")
#: They close the host, and port 8081 of the mesh.
_RULES = """
iptables -A INPUT -i lo -j ACCEPT
iptables -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -P INPUT DROP
iptables -I DOCKER-USER -i up0 -p tcp -m conntrack --ctorigdstport 8081 --ctdir ORIGINAL -j DROP
"""


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[tuple[Booted, Booted]]:
    """With swarmd installed."""
    if not (_FIREWALLS / "fetched").exists():
        pytest.fail("no firewall packages: run `tools/get-firewalls .firewalls`")
    with booted(tmp_path / "first") as first, booted(tmp_path / "second") as second:
        first.connect(second)
        for host in (first, second):
            shutil.copy(newest(), host.given / "swarmd.deb")
            assert "`swarmd swarm init`" in host.run("dpkg", "--install", "/given/swarmd.deb")
        yield first, second


def install(host: Booted, firewall: str) -> None:
    shutil.copytree(_FIREWALLS / firewall, host.given / firewall)
    host.run("dpkg", "--install", "--recursive", f"/given/{firewall}")


def follow_advice(host: Booted) -> list[str]:
    """Runs the doctor's command for each problem; the programs that they begin with."""
    found = json.loads(host.tried("swarmd", "doctor", "--local", "--json")[1])["Findings"]
    remedies = [one["Remedy"] for one in found if one["Severity"] == "problem" and one["Remedy"]]
    for remedy in remedies:
        host.run("sh", "-c", remedy)
    return [remedy.split()[0] for remedy in remedies]


def reaches_both_tasks(host: Booted, ask: str) -> None:
    def is_so() -> bool:
        status, said = host.tried("sh", "-c", f"{ask} && {ask}")
        return status == 0 and len(set(said.split())) == 2

    host.eventually(f"both tasks answer `{ask}`", is_so)


def works(first: Booted, second: Booted) -> None:
    """Each host through the other's published port, and each task by the service's name."""
    by_name = "docker exec $(docker ps -qf name=web) timeout 2 wget -qO- http://web/"
    for host, other in ((first, NEIGHBOUR), (second, ADDRESS)):
        reaches_both_tasks(host, f"curl -sfm 2 http://{other}:8080/")
        reaches_both_tasks(host, by_name)
    first.eventually("the doctor is content", lambda: first.tried("swarmd", "doctor")[0] == 0)


def form_swarm(first: Booted, second: Booted) -> None:
    first.run("swarmd", "swarm", "init", "--advertise-addr", ADDRESS)
    token = first.run("swarmd", "swarm", "join-token", "--quiet", "worker").strip()
    second.run("swarmd", "swarm", "join", "--token", token, ADDRESS)
    first.run("swarmd", "network", "create", "between")
    flags = "--name web --mode global --network between -p 8080:80 -p 8081:80 --stop-signal KILL"
    first.run("swarmd", "service", "create", "-d", "--no-resolve-image", *flags.split(), *_SERVE)


def test_a_swarm_works_behind_ufw_firewalld_and_saved_rules(hosts: tuple[Booted, Booted]) -> None:
    first, second = hosts
    install(first, "ufw")
    first.run("ufw", "--force", "enable")
    assert follow_advice(first) == ["ufw"]
    install(second, "firewalld")
    second.eventually("firewalld runs", lambda: second.tried("firewall-cmd", "--state")[0] == 0)
    # Before that a restart of the engine, if this firewalld removes the engine's rules as it starts.
    assert follow_advice(second)[-1] == "firewall-cmd"
    form_swarm(first, second)
    works(first, second)

    first.run("ufw", "reload")
    second.run("firewall-cmd", "--reload")
    works(first, second)

    first.run("ufw", "disable")
    first.run("dpkg", "--purge", "ufw")
    first.run("nft", "flush", "ruleset")
    first.run("swarmd", "network", "create", "--attachable", "late")
    late = ("docker", "-H", "unix:///run/swarmd.sock", "run", "--rm", "--network=late", "busybox")
    assert "run `systemctl restart docker`" in first.tried(*late, "true")[1]
    assert follow_advice(first) == ["systemctl"]

    install(first, "iptables-persistent")
    first.run("sh", "-ec", _RULES)
    assert follow_advice(first) == ["iptables"]
    first.run("netfilter-persistent", "save")
    first.run("netfilter-persistent", "reload")
    closed = ("curl", "-sfm", "1", f"http://{ADDRESS}:8081/")
    works(first, second)
    assert second.tried(*closed)[0] != 0

    first.fail()
    first.boot()
    first.connect(second)
    works(first, second)
    assert second.tried(*closed)[0] != 0
    reaches_both_tasks(first, f"curl -sfm 2 http://{NEIGHBOUR}:8081/")
