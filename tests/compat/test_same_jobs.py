"""Jobs before swarmd and before an engine's own swarm mode, by the unmodified docker CLI.

Not compared is what swarmd does on purpose where Docker does not: labels do not run a job again.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from tests.compat.helpers.same_specs import _stored
from tests.compat.twins import Ran, Twin, Twins

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def worked(twins: Twins) -> Iterator[Twins]:
    """Both with jobs that are done, one of them in its second run, and one that failed."""
    create = "service create -d --no-resolve-image --name"
    twins.both(f"{create} many --mode replicated-job --replicas 3 --max-concurrent 2 busybox true")
    twins.both(f"{create} each --mode global-job -l tier=jobs busybox true")
    twins.both(f"{create} bad --mode replicated-job --restart-condition none busybox false")
    for name, count in (("many", 3), ("each", 1)):
        _settle(twins, name, count)
    twins.both("service update -d --force each")
    _settle(twins, "each", 1)
    for twin in twins:
        twin.settle(lambda t=twin: "Failed" in t.ok("service ps bad"))  # type: ignore[misc]  # mypy knows no defaults of lambdas
    yield twins
    twins.both("service rm many each bad")


def _settle(twins: Twins, name: str, count: int) -> None:
    def is_done(twin: Twin) -> bool:
        shown = twin.ok(f"service ls -f name={name} --format '{{{{.Replicas}}}}'")
        return f"({count}/{count} completed)" in shown

    for twin in twins:
        twin.settle(lambda t=twin: is_done(t))  # type: ignore[misc]  # likewise


@pytest.mark.parametrize(
    "args",
    [
        "service ls", "service ls -f mode=replicated-job", "service ls -f mode=global-job -q",
        "service ps many", "service ps bad --no-trunc", "service ps -f desired-state=complete many",
        "service ps -f desired-state=running many", "service inspect --pretty many",
        "service inspect --pretty each", "service inspect -f '{{json .Spec.Mode}}' many each",
        "service inspect -f '{{json .JobStatus.JobIteration}} {{json .UpdateStatus}}' many each",
        "service update -d --update-delay 1s many", "service update -d --replicas 5 many",
        "service scale each=3", "service create --mode global-job --replicas 2 busybox",
        "service create --mode replicated-job --update-delay 1s busybox",
        "service create --mode global-job --max-concurrent 2 busybox",
    ],
)  # fmt: skip
def test_jobs_are_shown_and_refused_alike(worked: Twins, args: str) -> None:
    """A job's first task is listed under its node's id, which sorts anywhere among the numbers."""
    ours, dockers = (_in_one_order(twin.docker(args)) for twin in (worked.ours, worked.docker))
    assert ours == dockers


def _in_one_order(ran: Ran) -> Ran:
    return ran._replace(out="\n".join(sorted(ran.out.splitlines())))


def test_tasks_of_jobs_have_the_same_fields(worked: Twins) -> None:
    def shown(twin: Twin) -> list[tuple[object, ...]]:
        found = twin.ask("GET", '/tasks?filters={"service":["many"],"_up-to-date":["true"]}')[1]
        return sorted(map(_facts, found))

    assert shown(worked.ours) == shown(worked.docker)


def _facts(task: Mapping[str, Any]) -> tuple[object, ...]:
    state = (task["DesiredState"], task["Status"]["State"], task["Status"]["Message"])
    return task.get("Slot", 0), str(task["JobIteration"]), *state, sorted(task)


@pytest.mark.parametrize(
    "body",
    [
        {"Mode": {"ReplicatedJob": {}}}, {"Mode": {"GlobalJob": {}}},
        {"Mode": {"ReplicatedJob": {"MaxConcurrent": 0}}},
        {"Mode": {"ReplicatedJob": {"MaxConcurrent": 0, "TotalCompletions": 2}}},
        {"Mode": {"ReplicatedJob": {"TotalCompletions": 0}}},
        {"Mode": {"GlobalJob": {}}, "UpdateConfig": {}},
        {"Mode": {"GlobalJob": {}}, "UpdateConfig": {"Delay": -1}},
        {"Mode": {"GlobalJob": {}}, "RollbackConfig": {}},
        {"Mode": {"GlobalJob": {}, "Global": {}}},
    ],
    ids=str,
)  # fmt: skip
def test_a_job_s_spec_is_stored_and_shown_alike_or_refused_alike(
    twins: Twins, body: Mapping[str, object]
) -> None:
    whole = {"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}, **body}
    assert _stored(twins.ours, whole) == _stored(twins.docker, whole)
