"""Another root certificate for a swarm of real daemons, with the unmodified docker CLI."""

import json
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from swarmd.ca.crypto import X509Crypto
from swarmd.linux.clock import SystemClock
from swarmd.ports import CertificateFacts
from tests.real.runbook import Runbook
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real

CRYPTO = X509Crypto()
HOUR = 3600 * 10**9


@pytest.fixture(scope="module")
def swarm(hosts: RealSwarm) -> RealSwarm:
    """Two managers and a worker, with a service on all of them, until a test resets the hosts."""
    _serve(hosts, managers=2)
    return hosts


def _inspected(swarm: RealSwarm, number: int) -> dict[str, object]:
    found = swarm.daemons[number].get("/swarm")
    assert isinstance(found, dict)
    return found


def _is_rotated(swarm: RealSwarm, by: int, old: str) -> bool:
    """Every node has a certificate of another root, and trusts that alone."""
    info = _inspected(swarm, by)
    wanted = info["TLSInfo"]
    assert isinstance(wanted, dict)
    told = [node["Description"].get("TLSInfo") for node in swarm.get(by, "/nodes")]  # type: ignore[attr-defined]
    is_over = not info["RootRotationInProgress"] and wanted["TrustRoot"] != old
    return is_over and all(one == wanted for one in told)


def _root(swarm: RealSwarm, number: int) -> str:
    return swarm.docker(number, "swarm", "ca")


def _serve(swarm: RealSwarm, *, managers: int) -> None:
    """A new swarm, with a service on all nodes."""
    swarm.reset()
    swarm.form(managers=managers)
    swarm.docker(1, "service", "create", "-d", "--name", "kept", "--mode", "global", *SLEEP)


def _started(swarm: RealSwarm) -> dict[str, str]:
    """When the containers of that service were started."""
    swarm.settled("kept", 3)
    return swarm.containers("kept")


def test_a_leader_dies_in_a_rotation_and_a_node_is_away_and_all_come_back_in(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """The rotation waits for both; no container notices anything."""
    started = _started(swarm)
    swarm.eventually("two vote", lambda: "Reachable" in swarm.docker(1, "node", "ls"))
    old = _root(swarm, 1)
    token = swarm.token("worker")
    swarm.daemons[3].end(signal.SIGKILL)
    swarm.docker(1, "swarm", "ca", "--rotate", "--detach")
    leader = swarm.leader(1)
    swarm.daemons[leader].end(signal.SIGKILL)
    swarm.start(leader)
    swarm.eventually("there is a leader", lambda: swarm.leader(1) > 0)
    assert _inspected(swarm, 1)["RootRotationInProgress"]
    assert _root(swarm, 1) == old
    swarm.start(3)
    swarm.eventually("all have another root", lambda: _is_rotated(swarm, 2, old.strip() + "\n"))
    assert swarm.containers("kept") == started
    assert swarm.token("worker") != token
    assert set(swarm.node_states(1).values()) == {"Ready"}

    old = _root(swarm, 1)
    shown = Runbook(swarm, tmp_path).follow("Another root certificate")
    assert shown.strip().endswith(_root(swarm, 1).strip())
    assert _root(swarm, 1) != old
    assert swarm.containers("kept") == started
    # Whoever comes later has the new root by his token.
    swarm.docker(3, "swarm", "leave")
    swarm.join(3, swarm.token("worker"))
    swarm.docker(1, "node", "rm", "--force", *_down(swarm))


def _own_root(folder: Path) -> tuple[str, str]:
    """A root of the user's, in `ca.pem` and `ca.key`."""
    root = CRYPTO.new_root("acme", SystemClock().wall())
    for name, text in zip(("ca.pem", "ca.key"), root, strict=True):
        (folder / name).write_text(text)
    return root


def test_all_certificates_have_ended_and_the_nodes_come_back_by_themselves(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """As if all hosts had been off for months."""
    started = _started(swarm)
    root = _own_root(tmp_path)
    files = ("--ca-cert", str(tmp_path / "ca.pem"), "--ca-key", str(tmp_path / "ca.key"))
    swarm.docker(1, "swarm", "ca", "--rotate", "--quiet", *files)
    assert _root(swarm, 1).strip() == root[0].strip()
    for number in swarm.numbers:
        swarm.daemons[number].end()
        _end_certificate(swarm.lab.host_folder(swarm.host(number)) / "swarmd" / "node.json", root)
    swarm.start()
    state = ("info", "--format", "{{.Swarm.Error}}")
    swarm.eventually(
        "none lets another in",
        lambda: all("have expired" in swarm.docker(n, *state) for n in swarm.numbers),
    )
    Runbook(swarm, tmp_path).follow("All certificates have expired")
    swarm.eventually("all are back", lambda: set(swarm.node_states(1).values()) == {"Ready"})
    assert swarm.containers("kept") == started


def _end_certificate(file: Path, root: tuple[str, str]) -> None:
    """The node has one that ended an hour ago."""
    kept = json.loads(file.read_text())
    now = SystemClock().wall()
    request, key = CRYPTO.new_request()
    facts = CertificateFacts(
        node_id=kept["node_id"],
        organizational_unit=f"swarm-{kept['role']}",
        cluster_id=kept["cluster_id"],
        serial="",
        not_before=now - 3 * HOUR,
        not_after=now - HOUR,
    )
    certificate = CRYPTO.issue(request, root, facts)
    file.write_text(json.dumps({**kept, "certificate": certificate, "key": key}))


@contextmanager
def _external_ca(swarm: RealSwarm, folder: Path) -> Iterator[str]:
    """The URL of a server on the client's host, which has the key of `ca.pem` and trusts the swarm."""
    (folder / "root.pem").write_text((folder / "ca.pem").read_text())
    (folder / "root.key").write_text((folder / "ca.key").read_text())
    (folder / "trusted.pem").write_text(_root(swarm, 1) + (folder / "ca.pem").read_text())
    host = f"{swarm.lab.prefix}4"
    address = swarm.lab.ip(host)
    argv = [sys.executable, "-m", "tests.cfssl", address, "8888", str(folder)]
    code = {"PYTHONPATH": str(Path(__file__).parents[3])}
    process = swarm.lab.popen(host, argv, environment=code)
    try:
        yield f"https://{address}:8888/api/v1/cfssl/sign"
    finally:
        process.kill()
        process.wait()


def test_an_external_ca_signs_and_the_swarm_can_leave_it_again(
    hosts: RealSwarm, tmp_path: Path
) -> None:
    swarm = hosts
    _serve(swarm, managers=1)
    started = _started(swarm)
    _own_root(tmp_path)
    with _external_ca(swarm, tmp_path) as url:
        ca = ("--ca-cert", str(tmp_path / "ca.pem"), "--external-ca", f"protocol=cfssl,url={url}")

        def is_there() -> bool:
            swarm.docker(1, "swarm", "ca", "--rotate", "--quiet", *ca)
            return True

        swarm.eventually("the CA answers", is_there)
        assert _root(swarm, 1).strip() == (tmp_path / "ca.pem").read_text().strip()
        signed = len((tmp_path / "asked").read_bytes().splitlines())
        assert signed >= 3
        swarm.docker(3, "swarm", "leave")
        swarm.join(3, swarm.token("worker"))
        assert len((tmp_path / "asked").read_bytes().splitlines()) > signed
        swarm.docker(1, "node", "rm", "--force", *_down(swarm))
        swarm.docker(1, "swarm", "ca", "--rotate", "--quiet")
        assert _root(swarm, 1).strip() != (tmp_path / "ca.pem").read_text().strip()
    assert swarm.containers("kept", [1, 2]).items() <= started.items()


def _down(swarm: RealSwarm) -> list[str]:
    """Ids of the nodes that left."""

    def look() -> list[str] | None:
        lines = swarm.docker(1, "node", "ls", "--format", "{{.ID}} {{.Status}}").splitlines()
        return [line.split()[0] for line in lines if line.endswith(" Down")] or None

    return swarm.awaited("who left is down", look)
