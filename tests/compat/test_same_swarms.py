"""Founding, joining and leaving a swarm, before swarmd and before an engine's own swarm mode.

Both are taken out of their swarms for these tests, and found new ones after them.  Not compared: bad
ports, which Docker accepts and then tells others; who listens on one address only, and is told of by
it; the words for a manager that cannot be reached, which are gRPC's.
"""

from collections.abc import Iterator

import pytest

from tests.compat.helpers.same_swarms import OUTSIDE
from tests.compat.twins import Twin, Twins, found_anew
from tools.lab.lab import Lab

pytestmark = pytest.mark.real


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
