"""Jobs over the API: what is stored, shown and refused."""

import re
from typing import Any

import pytest

from swarmd.cli.commands.service.manage import service_list
from swarmd.dispatcher.control.passes import control
from swarmd.model.task import TaskState, TaskStatus
from swarmd.store.entry import PatchTask
from swarmd.store.find import find_named_task
from tests.unit.api.fake_cluster import Api, service


def job(name: str = "job", **parts: object) -> dict[str, object]:
    """Five completions, two at a time."""
    return service(
        name, Mode={"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}}, **parts
    )


async def listed(api: Api, **filters: list[str]) -> list[dict[str, Any]]:
    found = await api.get("service_list", status="true", filters=filters)
    assert isinstance(found, list)
    return found


async def update(api: Api, spec: dict[str, object], **query: str) -> dict[str, Any]:
    """The job after an update."""
    version = str(api.cluster.tables.index)
    answer = await api.ask(
        "service_update", id="job", body=spec, query={"version": version, **query}
    )
    assert answer.status == 200, answer
    shown = await api.get("service_inspect", "job")
    assert isinstance(shown, dict)
    return shown


async def test_a_job_is_shown_as_docker_shows_it(api: Api) -> None:
    await api.create(job())
    (before,) = await listed(api)
    assert before["JobStatus"]["JobIteration"] == {}
    assert before["JobStatus"]["LastExecution"].startswith("2026-11-21T05:49:43.")
    assert before["ServiceStatus"] == {"RunningTasks": 0, "DesiredTasks": 2, "CompletedTasks": 0}
    await api.cluster.settle()
    (after,) = await listed(api)
    assert after["ServiceStatus"] == {"RunningTasks": 0, "DesiredTasks": 2, "CompletedTasks": 5}
    assert "UpdateStatus" not in after


async def test_tasks_of_a_job_tell_their_run_and_count_their_slots_from_nothing(api: Api) -> None:
    await api.create(job())
    await api.cluster.settle()
    await update(api, job(TaskTemplate={"ContainerSpec": {"Image": "other"}, "ForceUpdate": 0}))
    await api.cluster.settle()
    tasks = await api.get("task_list", filters={"service": ["job"], "_up-to-date": ["true"]})
    assert isinstance(tasks, list)
    assert sorted(task.get("Slot", 0) for task in tasks) == [0, 1, 2, 3, 4]
    assert {task["JobIteration"]["Index"] for task in tasks} == {1}
    assert {(task["DesiredState"], task["Status"]["State"]) for task in tasks} == {
        ("complete", "complete")
    }
    every = await api.get("task_list", filters={"service": ["job"]})
    assert isinstance(every, list)
    assert len(every) == 10


async def test_labels_do_not_run_a_job_again_and_a_rollback_of_the_task_does(api: Api) -> None:
    await api.create(job())
    shown = await update(api, job(Labels={"team": "a"}))
    assert (shown["JobStatus"]["JobIteration"], shown["Spec"]["Labels"]) == ({}, {"team": "a"})
    other = job(TaskTemplate={"ContainerSpec": {"Image": "other"}, "ForceUpdate": 0})
    assert (await update(api, other))["JobStatus"]["JobIteration"] == {"Index": 1}
    back = await update(api, other, rollback="previous")
    assert back["JobStatus"]["JobIteration"] == {"Index": 2}
    assert back["Spec"]["Labels"] == {"team": "a"}


async def test_a_rollback_starts_no_run_of_a_scheduled_job(api: Api) -> None:
    labels = {"swarmd.schedule": "0 3 * * *"}
    await api.create(job(Labels=labels))
    forced = job(Labels=labels, TaskTemplate={"ContainerSpec": {"Image": "a"}, "ForceUpdate": 1})
    status = (await update(api, forced))["JobStatus"]
    assert status["JobIteration"] == {"Index": 1}
    for image in ("busybox:latest", "a"):
        back = await update(api, forced, rollback="previous")
        assert back["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == image
        assert back["JobStatus"] == status


@pytest.mark.parametrize(
    ("mode", "stored"),
    [
        ({}, {"MaxConcurrent": 1, "TotalCompletions": 1}),
        ({"MaxConcurrent": 3}, {"MaxConcurrent": 3, "TotalCompletions": 3}),
        ({"TotalCompletions": 3}, {"MaxConcurrent": 1, "TotalCompletions": 3}),
    ],
)
async def test_what_a_client_leaves_out_is_filled_in(
    api: Api, mode: dict[str, int], stored: dict[str, int]
) -> None:
    await api.create(service("job", Mode={"ReplicatedJob": mode}))
    assert (await listed(api))[0]["Spec"]["Mode"] == {"ReplicatedJob": stored}


async def test_services_are_found_by_their_mode(api: Api) -> None:
    await api.create(service())
    await api.create(service("all", None))
    await api.create(job())
    await api.create(service("each", Mode={"GlobalJob": {}}))
    for mode, name in (
        ("replicated", "web"),
        ("global", "all"),
        ("replicated-job", "job"),
        ("global-job", "each"),
    ):
        assert [one["Spec"]["Name"] for one in await listed(api, mode=[mode])] == [name]


async def test_a_job_is_not_turned_into_a_service(api: Api) -> None:
    await api.create(job())
    query = {"version": str(api.cluster.tables.index)}
    refused = await api.refused("service_update", id="job", body=service("job"), query=query)
    assert refused[1].endswith("service mode change is not allowed")


async def test_the_client_learns_that_nothing_runs_without_the_schedule(api: Api) -> None:
    await api.create(job(Labels={"swarmd.schedule": "@yearly"}))
    query = {"version": str(api.cluster.tables.index)}
    answer = await api.ask("service_update", id="job", body=job(), query=query)
    assert b"nothing runs until `swarmd service run job`" in answer.body
    assert (await listed(api))[0]["JobStatus"]["AwaitsRun"] is True


async def test_the_first_slot_is_found_by_its_name_in_logs_and_plans(api: Api) -> None:
    await api.create(job())
    await api.cluster.settle()
    assert [find_named_task(api.cluster.view(), f"job.{n}").slot for n in (0, 1)] == [1, 2]


async def test_the_client_learns_when_the_first_run_is_due_and_how_not_to_wait(api: Api) -> None:
    labels = {"swarmd.schedule": "0 3 * * *", "swarmd.time-zone": "Europe/Berlin"}
    answer = await api.ask("service_create", body=job(Labels=labels))
    assert b'["the first run of job is due at 2026-11-22 03:00 CET"]' in answer.body
    docker = {"user-agent": "Docker-Client/28.5.1 (linux)"}
    answer = await api.ask("service_create", body=job(Labels=labels, Name="b"), headers=docker)
    assert b"CET; the docker command waits for it unless you add --detach" in answer.body


async def test_tables_tell_jobs_that_never_ran_fail_failed_and_completed_apart(api: Api) -> None:
    mode = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    await api.create(service("done", Mode=mode))
    await api.create(service("nightly", Mode=mode, Labels={"swarmd.schedule": "@daily"}))
    await api.cluster.settle()
    for name, condition in (("lost", "none"), ("trying", "on-failure")):
        template = {"ContainerSpec": {"Image": "x"}, "RestartPolicy": {"Condition": condition}}
        await api.create(service(name, Mode=mode, TaskTemplate=template))
    await think(api)
    failed = TaskStatus(state=TaskState.FAILED, err="task: non-zero exit (1)")
    active = [task for task in api.cluster.tables.tasks() if task.is_active]
    await api.cluster.commit(*(PatchTask(id=task.id, status=failed) for task in active))
    await think(api)
    services = await api.get("service_list", status="1")
    table = service_list(services, format_="", is_quiet=False)
    assert re.findall(r"\((.*)\)", table) == [
        "1/1 completed",
        "0/1 completed, failed",
        "0/1 completed, not run yet",
        "0/1 completed, retrying",
    ]
    parsed = service_list(services, format_="{{.Replicas}}", is_quiet=False)
    assert parsed.splitlines()[1:] == ["0/1 (0/1 completed)"] * 3


async def think(api: Api) -> None:
    """One round of the leader, without the agents."""
    cluster = api.cluster
    plan = control(
        cluster.view(), cluster.work_queue.take(cluster.tables, cluster.now), cluster.now
    )
    await cluster.commit(*plan.changes)


async def test_the_first_task_has_one_name_before_and_after_it_gets_a_node(api: Api) -> None:
    await api.create(job())
    await api.cluster.settle()
    assert (await api.get("task_explain", "job.0"))["Name"] == "job.0"
    events = (await api.get("history", kind="task"))["Events"]
    assert {event["Name"] for event in events} <= {f"job.{slot}" for slot in range(9)}


@pytest.mark.parametrize(
    ("schedule", "remedy"),
    [
        ("0 0 30 2 *", "a day that the month has"),
        ("0 0 */31 2 1#5", "day of the week. Change one of them"),
        ("*/30 2 * 3 0L", "in Europe/Berlin. Choose another hour"),
    ],
)
async def test_a_schedule_that_never_comes_due_creates_nothing(
    api: Api, schedule: str, remedy: str
) -> None:
    labels = {"swarmd.schedule": schedule, "swarmd.time-zone": "Europe/Berlin"}
    status, message = await api.refused("service_create", body=job(Labels=labels))
    assert (status, await listed(api)) == (400, [])
    assert schedule in message
    assert remedy in message
