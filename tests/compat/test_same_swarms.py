"""Founding, joining and leaving a swarm, before swarmd and before an engine's own swarm mode.

Both are taken out of their swarms for these tests, and found new ones after them.  Not compared: bad
ports, which Docker accepts and then tells others; who listens on one address only, and is told of by
it; the words for a manager that cannot be reached, which are gRPC's.
"""

from collections.abc import Iterator

import pytest

from tests.compat.twins import Twin, Twins, found_anew
from tools.lab.lab import Lab

pytestmark = pytest.mark.real

_SECRET = "3pu6hszjas19xyp7ghgosyx9k8atbfcr8p2is99znpy26u2lkl"
_TOKEN = f"SWMTKN-1-{_SECRET}-1awxwuwd3z9j1z3puu7rcgdbx"

OUTSIDE = [
    "swarm leave", "swarm leave --force", "swarm update --cert-expiry 1h", "swarm ca", "swarm unlock",
    "swarm unlock-key", "swarm join-token worker", "node ls", "node inspect self", "node ps", "service ls",
    "stack ls", "secret ls", "config ls", "network create -d overlay x",
    "swarm init --advertise-addr foo", "swarm init --advertise-addr 0.0.0.0", "swarm init --advertise-addr eth9",
    "swarm init --advertise-addr 127.0.0.1:5:6", "swarm init --advertise-addr http://127.0.0.1",
    "swarm init --advertise-addr 127.0.0.300", "swarm init --advertise-addr [::1", "swarm init --advertise-addr ::",
    "swarm init --listen-addr foo", "swarm init --listen-addr foo:2377", "swarm init --listen-addr 127.0.0.1:foo",
    "swarm init --data-path-addr foo", "swarm init --data-path-addr 0.0.0.0", "swarm init --data-path-addr 127.0.0.1:5",
    "swarm init --data-path-port 80", "swarm init --data-path-port 70000", "swarm init --data-path-port foo",
    "swarm init --default-addr-pool foo", "swarm init --default-addr-pool 10.0.0.0",
    "swarm init --default-addr-pool 10.0.0.0/28",
    "swarm init --default-addr-pool 10.0.0.0/33", "swarm init --default-addr-pool-mask-length 30",
    "swarm init --default-addr-pool 10.0.0.0/8 --default-addr-pool 10.1.0.0/16",
    "swarm init --default-addr-pool 10.20.0.0/16 --default-addr-pool-mask-length 8",
    "swarm init --availability foo", "swarm init --external-ca foo", "swarm init --cert-expiry 1m",
    "swarm init --dispatcher-heartbeat -1s",
    "swarm join --token foo 127.0.0.1", "swarm join --token SWMTKN-1-foo-bar 127.0.0.1",
    f"swarm join --token SWMTKN-2-{_SECRET}-1awxwuwd3z9j1z3puu7rcgdbx 127.0.0.1",
    f"swarm join --token SWMTKN-1-{_SECRET} 127.0.0.1", f"swarm join --token {_TOKEN} ''", "swarm join",
    f"swarm join --token {_TOKEN} --listen-addr foo 127.0.0.1:5",
    "swarm join --token foo --availability drain --advertise-addr 127.0.0.1 --data-path-addr 127.0.0.1 127.0.0.1",
    f"swarm join --token {_TOKEN} --availability foo 127.0.0.1:5",
    "swarm init --advertise-addr lo",
    ("swarm init --advertise-addr eth0:4000 --listen-addr eth0:4000 --data-path-addr eth0 --data-path-port 7777 "
    "--availability drain --default-addr-pool 10.20.0.0/16 --default-addr-pool-mask-length 26 --max-snapshots 5 "
    "--snapshot-interval 100 --task-history-limit 2 --cert-expiry 48h --dispatcher-heartbeat 7s"),
    "swarm init --force-new-cluster", "swarm init --autolock", "swarm init",
]  # fmt: skip
#: Asked as soon as `init` has answered.
_FIRST_SECOND = [
    "node ls", "node ls --format '{{.Hostname}} {{.Status}} {{.TLSStatus}}'", "node inspect --pretty self",
    "node inspect self --format '{{json .Description.Engine}} {{json .Description.Resources}} {{json .Spec}}'",
    "info -f '{{json .Swarm.Cluster.Spec}} {{.Swarm.Cluster.DataPathPort}} {{.Swarm.Cluster.SubnetSize}}'",
    "info -f '{{json .Swarm.Cluster.DefaultAddrPool}} {{.Swarm.Error}} {{.Swarm.Nodes}} {{.Swarm.NodeAddr}}'",
]  # fmt: skip


@pytest.fixture(scope="module")
def outside(twins: Twins, twins_lab: Lab) -> Iterator[Twins]:
    """Both in no swarm, and afterwards in new ones."""
    twins.both("swarm leave --force")
    yield twins
    found_anew(twins, twins_lab)


def _is_inside(twin: Twin) -> bool:
    return twin.ask("GET", "/info")[1]["Swarm"]["LocalNodeState"] != "inactive"


@pytest.mark.parametrize("args", OUTSIDE)
def test_a_node_outside_answers_and_founds_alike(outside: Twins, args: str) -> None:
    try:
        ours, docker = outside.each(lambda twin: twin.docker(args))
        assert ours == docker
        if ours.err.startswith("Error response from daemon"):
            said = outside.ours.swarmd(args)
            assert (said.code, said.out) == (docker.code, docker.out)
            # What swarmd advises comes after Docker's words, and names its own commands.
            words = said.err.replace('"swarmd swarm ', '"docker swarm ')
            assert words.startswith(docker.err.rstrip("\n"))
        for question in _FIRST_SECOND if ours.code == 0 else ():
            ours, docker = outside.each(lambda twin, q=question: twin.docker(q))  # type: ignore[misc]  # mypy knows no defaults of lambdas
            assert ours == docker, question
    finally:
        # Docker founds a swarm even where it refuses its settings.
        outside.each(lambda twin: _is_inside(twin) and twin.ok("swarm leave --force"))


def test_a_lone_manager_begins_its_swarm_anew_alike(outside: Twins) -> None:
    """With all that it had.  Docker names the default pool of addresses from then on."""
    try:
        outside.both("swarm init")
        outside.both("service create -d --no-resolve-image --name kept --replicas 0 busybox")
        ours, docker = outside.each(
            lambda twin: twin.docker("swarm init --force-new-cluster --advertise-addr eth0")
        )
        assert ours == docker
        for question in (*_FIRST_SECOND[:-1], "service ls --format {{.Name}}"):
            ours, docker = outside.each(lambda twin, q=question: twin.docker(q))  # type: ignore[misc]  # mypy knows no defaults of lambdas
            assert ours == docker, question
    finally:
        outside.each(lambda twin: _is_inside(twin) and twin.ok("swarm leave --force"))
