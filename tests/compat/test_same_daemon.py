"""The unmodified docker CLI before swarmd and before an engine's own swarm mode.

The same command must print the same and exit the same.  Not compared are what one of the two does
not do yet (encryption).
"""

import re
import time
from collections.abc import Iterator

import pytest

from tests.compat.helpers.same_daemon import LISTS, WRITES
from tests.compat.twins import Ran, Twin, Twins
from tests.real.swarm import BRIEFLY

pytestmark = pytest.mark.real

#: Ends at once when it is asked to.
_SLEEP = """busybox sh -c 'echo hello; trap "exit 0" TERM; sleep 100000 & wait'"""


@pytest.fixture(scope="module")
def stocked(twins: Twins) -> Iterator[Twins]:
    """Both with services that run, that cannot, and that ended, and with networks."""
    twins.both("network create -d overlay back")
    twins.both("network create -d overlay --label a=b --subnet 10.99.0.0/24 wide")
    twins.both("network create mine")
    create = "service create -d --no-resolve-image --name"
    twins.both(f"{create} web --replicas 2 -l tier=front --network back -p 8080:80 {_SLEEP}")
    twins.both(f"{create} every --mode global --mount type=volume,src=data,dst=/d {_SLEEP}")
    twins.both(f"{create} nowhere --constraint node.role==worker -p 5432 busybox")
    twins.both(f"{create} big --reserve-memory 900g busybox")
    twins.both(f"{create} failing --restart-condition none busybox sh -c 'exit 3'")
    twins.both(f"{create} imageless --restart-condition none localhost:5/nope")
    states = {"web": "Running", "every": "Running", "failing": "Failed", "imageless": "Rejected"}
    for twin in twins:
        for service, state in states.items():
            twin.settle(lambda t=twin, n=service, s=state: _all_are(t, n, s))  # type: ignore[misc]  # mypy knows no defaults of lambdas
    yield twins
    for twin in twins:
        twin.ok("service rm web every nowhere big failing imageless")
        twin.settle(lambda t=twin: not t.ok("ps -q").strip())  # type: ignore[misc]  # likewise
        twin.ok("network rm back wide mine")


def _all_are(twin: Twin, service: str, state: str) -> bool:
    states = twin.ok(f"service ps {service} --format '{{{{.CurrentState}}}}'").splitlines()
    return bool(states) and all(one.startswith(state) for one in states)


#: What only swarmd shows: why an image was not pulled, which Docker leaves to the log, the name by
#: which the containerd store keeps an image for a rollback, and the holders of images and volumes.
_MORE = re.compile(r' \(not pulled: .*?\)(?=" )|swarmd-(kept/|image-|keeps).*\n')


@pytest.mark.parametrize("args", LISTS)
def test_what_is_shown_is_shown_alike(stocked: Twins, args: str) -> None:
    ours, reference = stocked.each(lambda twin: twin.docker(args))
    if ours != reference:  # one of them was in the middle of something
        time.sleep(2)
        ours, reference = stocked.each(lambda twin: twin.docker(args))
    assert ours._replace(out=_MORE.sub("", ours.out)) == reference


@pytest.mark.parametrize("args", WRITES)
def test_what_is_asked_for_is_done_or_refused_alike(stocked: Twins, args: str) -> None:
    ours, reference = stocked.each(lambda twin: twin.docker(args))
    assert ours == reference


def test_a_service_is_created_and_updated_before_the_same_eyes(twins: Twins) -> None:
    """Progress as far as it does not depend on who was quicker: what it ends with."""
    story = (
        f"service create --no-resolve-image --name told -p 8070:80 {_SLEEP}",
        "service update --no-resolve-image --label-add x=y --env-add A=1 told",
    )
    try:
        for args in story:
            ours, docker = twins.each(lambda twin, args=args: _end(twin.docker(args)))  # type: ignore[misc]  # mypy knows no defaults of lambdas
            assert ours == docker, args
        assert twins.ours.docker("service inspect --pretty told") == twins.docker.docker(
            "service inspect --pretty told"
        )
    finally:
        twins.both("service rm told")


def _end(ran: Ran) -> tuple[int, list[str], str]:
    return ran.code, ran.out.splitlines()[-1:], ran.err


_NEW = "service create --no-resolve-image --name back"
#: Commands, and how the last of them ends.
_GOES_BACK = {
    "by itself": (
        f"{_NEW} --update-failure-action rollback --update-monitor 2s {_SLEEP}",
        "service update --args false back",
        "rollback_completed",
    ),
    "by hand": (
        f"{_NEW} {_SLEEP}",
        "service update --env-add A=1 back",
        "service rollback back",
        "rollback_completed",
    ),
    "to what fails": (
        f"{_NEW} --detach busybox false",
        "service update --args 'sleep 100000' --stop-grace-period 0s back",
        "service rollback --detach back",
        "rollback_paused",
    ),
}
#: Last lines of one and the same end: in Docker it depends on who is quicker, its updates or its restarts.
_IS_BACK = (["verify: Service back converged"], ["rollback: rollback completed"])
_UNTRIED = re.compile(r"the previous spec of back has never worked\..*\n")


@pytest.mark.parametrize("way", _GOES_BACK)
def test_a_service_goes_back_with_the_same_words(twins: Twins, way: str) -> None:
    *story, state = _GOES_BACK[way]
    status = "service inspect -f '{{.UpdateStatus.State}} {{.UpdateStatus.Message}}' back"
    try:
        for args in story:
            ours, docker = twins.each(lambda twin, args=args: _end(twin.docker(args)))  # type: ignore[misc]  # mypy knows no defaults of lambdas
            if way == "by itself" and "service rollback paused" in docker[2]:
                # On a busy machine, Docker sometimes pauses its rollback to a spec that works.
                assert (ours[0], ours[1] in _IS_BACK) == (0, True)
                return
            # Only swarmd knows whether the previous spec has worked, and warns if not.
            assert (ours[0], _UNTRIED.sub("", ours[2])) == docker[::2], args
            assert ours[1] == docker[1] or (ours[1] in _IS_BACK and docker[1] in _IS_BACK), args
        for twin in twins:
            twin.settle(lambda t=twin: state in t.ok(status))  # type: ignore[misc]  # likewise
        assert twins.ours.docker(status) == twins.docker.docker(status)
    finally:
        twins.both("service rm back")


@pytest.mark.parametrize("network", ["host", "bridge"])
def test_a_service_may_be_on_an_engine_s_own_network(twins: Twins, network: str) -> None:
    try:
        create = f"service create -q --no-resolve-image {BRIEFLY}"
        twins.both(f"{create} --name on --network {network} {_SLEEP}")
        specs = [twin.specs("on") for twin in twins]
        assert specs[0] == specs[1]
        assert specs[0]["on"]["TaskTemplate"]["Networks"] == [{"Target": network}]
        ours = twins.ours
        container = ours.ok("ps -q -f label=com.docker.swarm.service.name=on").strip()
        mode = ours.ok(f"inspect -f '{{{{json .NetworkSettings.Networks}}}}' {container}")
        assert f'"{network}"' in mode
    finally:
        twins.both("service rm on")
