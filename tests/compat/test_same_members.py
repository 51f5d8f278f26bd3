"""Containers that are no tasks, in networks of the swarm: a story told to both daemons."""

import pytest

from tests.compat.twins import Twins

pytestmark = pytest.mark.real

_SLEEP = "busybox sleep 100000"
#: Docker's refusal to remove a network, and what swarmd adds to it.
_IN_USE = "is in use by task <id>"
_ADVICE = ": stop or disconnect container one on node <host>"
#: In this order; what a command prints, says and ends with is the same.
_STORY = (
    "network create -d overlay --attachable open",
    "network create -d overlay shut",
    f"run -d --name one --network open --network-alias a {_SLEEP}",
    "ps --filter network=open --format '{{.Names}} {{.Networks}}'",
    "container inspect -f '{{.HostConfig.NetworkMode}} {{json .NetworkSettings.Networks.open.Aliases}}' one",
    "container inspect -f '{{json .NetworkSettings.Networks.open.Links}} {{.NetworkSettings.Networks.open.NetworkID}}' one",
    "run --rm --network shut busybox true",
    "run --rm --network nope busybox true",
    "run --rm --network open busybox true",
    "network connect shut one",
    "network connect open one",
    "network connect nope one",
    "network connect open nope",
    "network rm open",
    "network disconnect shut one",
    "network disconnect open nope",
    "network disconnect open one",
    "network connect --alias b open one",
    "container inspect -f '{{json .NetworkSettings.Networks.open.Aliases}}' one",
    "rm -f one",
    # A container that does not run gets the alias whether or not it is in the network already.
    f"create --name one {_SLEEP}",
    "network connect --alias c open one",
    "container inspect -f '{{json .NetworkSettings.Networks.open.Aliases}}' one",
    "rm -f one",
    f"run -d --name other --network open {_SLEEP}",
    f"create --name one --network open --network-alias a {_SLEEP}",
    "network connect --alias d open one",
    "container inspect -f '{{json .NetworkSettings.Networks.open.Aliases}}' one",
    "start one",
    "container inspect -f '{{json .NetworkSettings.Networks.open.Aliases}}' one",
    "exec other sh -c 'for i in 1 2 3 4 5; do ping -qc1 d && exit; sleep 1; done >/dev/null 2>&1; exit 1'",
    "rm -f one other",
    "network rm open",
    "network rm shut",
)


def test_containers_join_and_leave_networks_with_the_same_words(twins: Twins) -> None:
    differing = {}
    try:
        for args in _STORY:
            ours, reference = twins.each(lambda twin, args=args: twin.docker(args))  # type: ignore[misc]  # mypy knows no defaults of lambdas
            advised = reference.err.replace(_IN_USE, _IN_USE + _ADVICE)
            if (ours.code, ours.out, ours.err) != (reference.code, reference.out, advised):
                differing[args] = (ours, reference)
        assert differing == {}
    finally:
        for twin in twins:
            twin.docker("rm -f one other")
            twin.docker("network rm -f open shut")
