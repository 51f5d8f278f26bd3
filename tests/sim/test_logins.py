"""The swarm's logins at a registry whose passwords change, on whole daemons."""

import asyncio
import base64
import json
from collections.abc import Iterator
from typing import Any

import pytest

from swarmd.api.message import Request
from swarmd.errors import BadRequestError, EngineError, PreconditionError
from swarmd.explain.event_text import event_text
from swarmd.model.node import Role
from swarmd.model.task import Task
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken
from tests.unit.daemon.swarm import API, Swarm

HOST = "registry.test"
PERIOD_S = 5


@pytest.fixture
def swarm(monkeypatch: pytest.MonkeyPatch) -> Iterator[Swarm]:
    monkeypatch.setattr("swarmd.images.renewal.PERIOD_S", PERIOD_S)
    made = Swarm(hosts=4)
    made.world.grants = ("credentials=cloud",)
    made.world.registry.passwords[HOST] = "first"
    made.loop.run_until_complete(made.found())
    made.loop.run_until_complete(made.of_managers())
    made.loop.run_until_complete(made.join(made.world.machines[3], Role.WORKER))
    wait(made, 5)
    yield made
    made.end()


def wait(swarm: Swarm, seconds: float) -> None:
    swarm.loop.run_until_complete(asyncio.sleep(seconds))


def ask(swarm: Swarm, route: str, body: object = None, own: str = "", **query: str) -> Any:
    auth = base64.urlsafe_b64encode(json.dumps({"password": own}).encode()).decode()
    request = Request(
        method="GET" if route.endswith("list") else "POST",
        target="/x",
        query=query,
        version=API,
        headers={"content-type": "application/json", **({"x-registry-auth": auth} if own else {})},
        body=json.dumps(body).encode(),
    )
    handler = swarm.second.daemon.nouns.handlers()[route]
    return json.loads(swarm.loop.run_until_complete(handler(request)).body or "null")


def log_in(swarm: Swarm, password: str) -> None:
    ask(swarm, "login_create", {"Registry": HOST, "Username": "u", "Password": password})


def create(swarm: Swarm, name: str, own: str = "", on: str = "node.hostname==h4") -> Task:
    template = {
        "ContainerSpec": {"Image": f"{HOST}/{name}"},
        "Placement": {"Constraints": [on]},
        "RestartPolicy": {"Delay": 2 * 10**9},
    }
    ask(swarm, "service_create", {"Name": name, "TaskTemplate": template}, own)
    wait(swarm, 10)
    return running(swarm, name)


def running(swarm: Swarm, name: str) -> Any:
    view = swarm.second.daemon.view()
    tasks = view.tasks_of(view.service_named(name).id).values()
    return next((task for task in tasks if task.is_running and task.is_wanted), None)


def news(swarm: Swarm) -> list[str]:
    chunks = swarm.second.daemon.view().object_history.chunks()
    events = sorted((one for chunk in chunks for one in chunk.events()), key=lambda e: e.number)
    texts = map(event_text, events)
    return [text for text in texts if HOST in text and "log" in text]


def test_a_login_reaches_a_waiting_service_and_replaces_no_task(swarm: Swarm) -> None:
    assert not create(swarm, "a")
    log_in(swarm, "first")
    wait(swarm, 15)
    task = running(swarm, "a")
    assert task
    swarm.world.registry.passwords[HOST] = "second"
    log_in(swarm, "second")
    assert create(swarm, "b")
    assert "second" not in json.dumps(ask(swarm, "login_list"))
    ask(swarm, "login_remove", registry=HOST)
    assert not create(swarm, "c")
    assert running(swarm, "a").id == task.id
    assert news(swarm) == [f"logged in to {HOST} as u"] * 2 + [f"logged out of {HOST}"]


def test_a_login_that_fails_leaves_the_stored_one(swarm: Swarm) -> None:
    log_in(swarm, "first")
    with pytest.raises(BadRequestError, match="is not stored: unauthorized"):
        log_in(swarm, "wrong")
    with pytest.raises(PreconditionError, match=r"h1, h2, h3 may not run .* credentials=other"):
        ask(swarm, "login_create", {"Registry": HOST, "Program": "other"})
    assert create(swarm, "a")


def test_whichever_login_has_expired_the_other_one_pulls(swarm: Swarm) -> None:
    log_in(swarm, "first")
    assert create(swarm, "a", own="expired")
    swarm.world.registry.passwords[HOST] = "second"
    assert create(swarm, "b", own="second")


def test_a_revoked_login_does_not_keep_a_public_image_away(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    def admit_only_strangers(_registry: object, _host: str, password: str) -> None:
        if password:
            raise EngineError(500, "unauthorized: incorrect username or password")

    monkeypatch.setattr(type(swarm.world.registry), "admit", admit_only_strangers)
    assert create(swarm, "a", own="revoked")


def test_a_fail_over_pulls_with_a_renewed_token_though_the_program_is_down(swarm: Swarm) -> None:
    registry = swarm.world.registry
    ask(swarm, "login_create", {"Registry": HOST, "Program": "cloud"})
    for machine in swarm.world.machines[1:]:
        machine.engine.pulling = "refuses"
    create(swarm, "a", own="first", on="node.role==manager")
    wait(swarm, 30)
    assert running(swarm, "a").node_id == swarm.first.node_id
    for machine in swarm.world.machines:
        machine.engine.pulling = "answers"
    registry.passwords[HOST] = "second"
    wait(swarm, PERIOD_S + 5)

    registry.has_broken_programs = True
    swarm.cut_off(swarm.first)
    wait(swarm, 40)
    assert running(swarm, "a").node_id != swarm.first.node_id
    assert ask(swarm, "login_list")[0]["Problem"] == "docker-credential-cloud ended with 1"

    registry.has_broken_programs = False
    registry.passwords[HOST] = "third"
    wait(swarm, PERIOD_S + 5)
    assert create(swarm, "b")
    assert [text.removeprefix(f"the login for {HOST} ") for text in news(swarm)[1:]] == [
        "is not renewed: docker-credential-cloud ended with 1",
        "is renewed again",
    ]


def test_a_login_outlasts_a_restart_of_all_managers(swarm: Swarm) -> None:
    log_in(swarm, "first")
    wait(swarm, 10)  # the managers destroy the keys that nothing needs
    for step in (swarm.world.kill, swarm.world.start):
        for machine in swarm.world.machines[:3]:
            swarm.loop.call_soon(step, machine)
        wait(swarm, 15)
    assert create(swarm, "a")


def test_a_restored_swarm_has_its_logins(swarm: Swarm) -> None:
    log_in(swarm, "first")

    async def rebuild() -> None:
        state = await taken(swarm.first)
        for machine in (swarm.first, *swarm.world.machines[2:]):
            swarm.world.kill(machine)
        await empty(swarm, swarm.second)
        await bring_back(swarm.second, state)

    swarm.loop.run_until_complete(rebuild())
    assert create(swarm, "a", on="node.role==manager")
