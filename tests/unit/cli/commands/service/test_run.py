"""`swarmd service run`: a run is no change of the job's spec."""

import pytest

from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node, service, task

RUN = f"POST /swarmd/services/{service('night')['ID']}/run"
UPDATE = f"POST /services/{service('night')['ID']}/update"


@pytest.mark.parametrize(
    ("answer", "args", "code", "updates"),
    [
        (Answer(b""), (), 0, 0),
        (Answer({"message": "page not found"}, 404), (), 0, 1),
        (Answer({"message": "page not found"}, 404), ("--", "true"), 1, 0),
        (Answer({"message": "the leader did not confirm it"}, 503), (), 1, 0),
    ],
)
def test_only_dockers_swarm_gets_an_update(
    cli: Cli, answer: Answer, args: tuple[str, ...], code: int, updates: int
) -> None:
    job = service("night")
    job["Spec"]["Mode"] = {"ReplicatedJob": {"TotalCompletions": 1}}
    cli.answers({"GET /services/night": job, RUN: answer, UPDATE: {}})
    assert cli("service", "run", "-d", "night", *args).code == code
    assert len(cli.canned.bodies(UPDATE)) == updates


@pytest.mark.parametrize("mode", ["ReplicatedJob", "GlobalJob"])
@pytest.mark.parametrize(
    ("own", "later", "code"),
    [("complete", "running", 0), ("failed", "complete", 1), ("shutdown", "complete", 1)],
)
def test_the_wait_is_for_the_own_run_even_if_a_later_one_begins(
    cli: Cli, mode: str, own: str, later: str, code: int
) -> None:
    def job(run: int) -> Answer:
        found = service("night", JobStatus={"JobIteration": {"Index": run}})
        found["Spec"]["Mode"] = {mode: {}}
        return Answer(found)

    def tasks(state: str, desired: str) -> Answer:
        second = task(0, later, "complete", JobIteration={"Index": 2})
        return Answer([task(0, state, desired, JobIteration={"Index": 1}), second])

    too_often = Answer({"message": "asked too often"}, 500)
    cli.answers(
        {
            "GET /services/night": [job(0), job(1), job(2)],
            RUN: Answer(b""),
            "GET /nodes": [node()],
            "GET /tasks": [tasks("running", "complete"), tasks(own, "shutdown"), too_often],
        }
    )
    ran = cli("service", "run", "night")
    assert (ran.code, "swarmd service runs night" in ran.err) == (code, bool(code))
