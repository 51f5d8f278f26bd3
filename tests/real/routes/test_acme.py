"""Three managers get certificates from pebble, a real ACME directory, and renew them."""

import itertools
import json
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from cryptography import x509

from tests.real.packages import unpack
from tests.real.routed import OUTSIDE, Client, swarmd
from tests.real.routes.knot import KEY, credentials, knot
from tests.real.swarm import SLEEP, DockerError, RealSwarm

pytestmark = pytest.mark.real

#: Nothing depends on a certificate being valid at some moment, so a slow machine only takes longer.
LIFE_S = 30
PORT = 14000
HMAC = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"
CHALLENGE = "/.well-known/acme-challenge/"


def spawn(swarm: RealSwarm, log: Path, *program: str) -> None:
    """On the host outside, for five minutes at most."""
    detached = ["setsid", "--fork", "sh", "-c", 'exec "$@" >>"$0" 2>&1 </dev/null', str(log)]
    swarm.lab.run(swarm.host(OUTSIDE), [*detached, "timeout", "300", *program])


@pytest.fixture
def life_s() -> int:
    return LIFE_S


@pytest.fixture
def pebble(hosts: RealSwarm, life_s: int):
    """The folder with the directory's TLS certificate and its log."""
    hosts.reset()
    hosts.form(managers=3)
    outside = hosts.ip(OUTSIDE)
    folder = hosts.lab.host_folder(hosts.host(OUTSIDE))
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext"
    files = ("-out", folder / "tls.pem", "-keyout", folder / "key.pem")
    subprocess.run([*request.split(), f"subjectAltName=IP:{outside}", *files], check=True)
    settings = {
        "listenAddress": f"{outside}:{PORT}",
        "certificate": str(folder / "tls.pem"),
        "privateKey": str(folder / "key.pem"),
        "httpPort": 80,
        "certificateValidityPeriod": life_s,
        "externalAccountBindingRequired": True,
        "externalAccountMACKeys": {"kid": HMAC},
    }
    (folder / "pebble.json").write_text(json.dumps({"pebble": settings}))
    (log := folder / "pebble.log").write_text("")
    steady = ("env", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0")
    program = ("pebble", "-config", str(folder / "pebble.json"), "-dnsserver", f"{outside}:53")
    spawn(hosts, log, *steady, *program)
    hosts.eventually("pebble listens", lambda: "Listening on" in log.read_text())
    yield folder
    hosts.lab.poweroff(hosts.host(OUTSIDE))
    hosts.lab.poweron(hosts.host(OUTSIDE))


def shown(swarm: RealSwarm, node: int, host: str = "shop.test") -> x509.Certificate | None:
    """The node's certificate for the host, if it is from pebble."""
    argv = ["openssl", "s_client", "-connect", f"{swarm.ip(node)}:443", "-servername", host]
    said = swarm.lab.run(swarm.host(OUTSIDE), argv, text="", is_checked=False)
    return x509.load_pem_x509_certificate(said.encode()) if "Pebble" in said else None


def shown_names(swarm: RealSwarm, node: int, *hosts: str) -> dict[str, str]:
    """By host, the name in its certificate from pebble."""
    return {
        host: found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value[0].value
        for host in hosts
        if (found := shown(swarm, node, host))
    }


def common(swarm: RealSwarm, *, unlike: x509.Certificate | None = None) -> x509.Certificate:
    def look() -> x509.Certificate | None:
        found = {shown(swarm, node) for node in swarm.numbers}
        return found.pop() if len(found) == 1 and found != {unlike} else None

    return swarm.awaited("all nodes show the same new certificate", look, 120)


def enable_acme(swarm: RealSwarm, folder: Path, *names: str) -> None:
    swarmd(swarm, "secret", "create", "root", str(folder / "tls.pem"))
    swarmd(swarm, "secret", "create", "account", "-", text=f"kid:{HMAC}\n")
    for node in swarm.numbers:
        entry = f"echo {swarm.ip(2)} {' '.join(names)} >>/etc/hosts"
        swarm.lab.run(swarm.host(node), ["sh", "-c", entry])
    directory = f"--acme-directory=https://{swarm.ip(OUTSIDE)}:{PORT}/dir"
    secrets = ("--acme-ca=root", "--acme-binding=account")
    swarmd(swarm, "swarm", "update", directory, *secrets, "--acme-email=ops@example.com")


def test_one_order_serves_all_nodes_and_the_next_leader_renews_it(hosts: RealSwarm, pebble: Path):
    swarm = hosts
    # For the CA, every name leads to the third node.
    server = (sys.executable, "-m", "tests.real.nameserver", hosts.ip(OUTSIDE), hosts.ip(3))
    spawn(hosts, pebble / "pebble.log", *server)
    client = Client(hosts, pebble / "tls.pem")
    # Its auth secret is missing, so the route is closed; and it has no task.
    routes = ("--route=shop.test:80", "--route=*.shop.test:80", "--route-auth=missing")
    create = ("service", "create", "-d", "--no-resolve-image", "--replicas=0")
    swarmd(swarm, *create, "--name=web", *routes, *SLEEP)
    swarmd(swarm, *create, "--name=lost", "--route=lost.test:80", "--route-allow=192.0.2.1", *SLEEP)
    enable_acme(swarm, pebble, "shop.test")

    first = common(swarm)
    listed = swarmd(swarm, "route", "ls")
    assert re.search(r"\nshop.test .* Pebble Intermediate CA \w+ +\d{4}-\d\d-\d\d ", listed), listed
    for command in (("route", "ls"), ("service", "explain", "lost"), ("doctor",)):
        assert "its name has no address" in " ".join(swarmd(swarm, *command).split())
    status, answer = client.ask(f"http://lost.test{CHALLENGE}to-ken", node=2)
    assert (status, answer.partition(".")[0]) == (200, "to-ken")
    assert client.ask(f"http://lost.test{CHALLENGE}%3Cb%3E")[0] == 403
    assert client.ask(f"http://eu.shop.test{CHALLENGE}to-ken")[0] == 503

    leader = swarm.leader(1)
    swarm.daemons[leader].end(signal.SIGKILL)
    other = leader % 3 + 1
    last = shown(swarm, leader)
    swarm.eventually("it is renewed", lambda: shown(swarm, other) not in (None, first, last), 120)
    swarm.start(leader)
    common(swarm, unlike=last)
    log = (pebble / "pebble.log").read_text().splitlines()
    times = [line.split()[2].split(":") for line in log if "Issued certificate" in line]
    seconds = [int(h) * 3600 + int(m) * 60 + int(s) for h, m, s in times]
    gaps = [(later - earlier) % 86_400 for earlier, later in itertools.pairwise(seconds)]
    assert min(gaps) >= LIFE_S // 2, "no certificate was issued before its turn"


@pytest.fixture
def packaged(hosts: RealSwarm, tmp_path: Path):
    """The daemons run from the package, whose Python must have all that lexicon imports."""
    program = unpack(tmp_path) / "swarmd"
    for daemon in hosts.daemons.values():
        daemon.binary = program
    yield
    for daemon in hosts.daemons.values():
        daemon.binary = None


@pytest.mark.usefixtures("packaged")
@pytest.mark.parametrize("life_s", [86_400])
def test_a_wildcard_comes_through_knot_and_the_next_leader_removes_the_records(
    hosts: RealSwarm, pebble: Path
):
    swarm = hosts
    outside = hosts.ip(OUTSIDE)
    # No host has an address, so the CA cannot reach the swarm.
    zone = f"@ NS ns\nns A {outside}\n_acme-challenge.blog CNAME spare\n"
    names = {"shop.test": "shop.test", "any.shop.test": "*.shop.test"}
    names |= {"www.shop.test": "*.shop.test", "blog.shop.test": "blog.shop.test"}
    enable_acme(swarm, pebble)
    for secret, key in (("dns", f"acme:{KEY}"), ("wrong", f"reader:{KEY}")):
        lines = (f"{name}={value}\n" for name, value in credentials(outside, key).items())
        swarmd(swarm, "secret", "create", secret, "-", text="".join(lines))
    update = ("swarm", "update", "--acme-dns=shop.test=ddns", "--acme-dns=blog.shop.test=cname")
    update += (f"--acme-dns-resolver={outside}",)
    with knot(swarm.lab, swarm.host(OUTSIDE), outside, {"shop.test": zone}) as zones:
        with pytest.raises(DockerError, match="ddns refuses the credentials"):
            swarmd(swarm, *update, "--acme-dns-secret=wrong")
        swarmd(swarm, *update, "--acme-dns-secret=dns")
        create = ("service", "create", "-d", "--no-resolve-image", "--replicas=0", "--name=web")
        swarmd(
            swarm, *create, *(f"--route={name.replace('any', '*')}:80" for name in names), *SLEEP
        )
        zone_file = zones / "shop.test.zone"
        leader = swarm.leader(1)
        swarm.eventually("a record is added", lambda: "TXT" in zone_file.read_text())
        assert Path(f"/proc/{swarm.daemons[leader].pid()}/exe").resolve().match("swarmd/bin/*")
        swarm.daemons[leader].end(signal.SIGKILL)
        other = leader % 3 + 1
        swarm.eventually("all are served", lambda: shown_names(swarm, other, *names) == names, 120)
        swarm.eventually("the records are removed", lambda: "TXT" not in zone_file.read_text())
    assert (pebble / "pebble.log").read_text().count("Issued certificate") == 3
    logs = "".join(daemon.log_path.read_text() for daemon in swarm.daemons.values())
    assert "a route got a certificate" in logs
    assert KEY not in logs
