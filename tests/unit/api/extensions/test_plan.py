"""`POST /swarmd/plan`: requests are answered as if they were carried out, and none is."""

import asyncio
import base64
from typing import Any

import msgspec
import pytest

from swarmd.api.cluster import Call
from swarmd.explain import fields
from swarmd.model.ids import RequestID
from swarmd.model.spec import SECOND
from swarmd.store.entry import PutNode
from tests.unit.api.fake_cluster import Api, request, service, worker


def asked(line: str, body: object = None, **query: object) -> dict[str, object]:
    method, path = line.split()
    found: dict[str, object] = {"Method": method, "Path": path}
    if query:
        found["Query"] = {key: str(value) for key, value in query.items()}
    return found if body is None else {**found, "Body": body}


async def plan(api: Api, *requests: object, **query: object) -> Any:
    """The answer; the state is the one before."""
    before = api.cluster.tables.index
    answer = await api.ask("plan", body={"Requests": requests}, query=query)
    assert answer.status == 200, answer
    assert api.cluster.tables.index == before
    assert isinstance(answer.body, bytes)
    return msgspec.json.decode(answer.body)


def data(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


async def test_each_request_sees_what_those_before_it_would_have_done(api: Api) -> None:
    config = {"Name": "site", "Labels": {}, "Data": data("listen 80;")}
    network = {"Name": "back", "Driver": "overlay"}
    seen = [asked("POST /configs/create", config), asked("POST /networks/create", network)]
    first = await plan(api, *seen, asked("GET /configs/site"), answers=1)
    created, _, inspected = first["Answers"]
    assert created == {"Status": 201, "Body": {"ID": inspected["Body"]["ID"]}}
    assert first["Differences"] == []

    wanted = service("web", 2)
    container = wanted["TaskTemplate"]["ContainerSpec"]  # type: ignore[index]
    file = {"Name": "/site", "UID": "0", "GID": "0", "Mode": 0o444}
    identity = inspected["Body"]["ID"]
    container["Configs"] = [{"ConfigID": identity, "ConfigName": "site", "File": file}]
    wanted["TaskTemplate"]["Networks"] = [{"Target": "back"}]  # type: ignore[index]
    whole = await plan(api, *seen, asked("POST /services/create", wanted))
    assert [answer["Status"] for answer in whole["Answers"]] == [201, 201, 201]
    assert [(one["Kind"], one["Name"], one["Action"]) for one in whole["Differences"]] == [
        ("network", "back", "create"),
        ("config", "site", "create"),
        ("service", "web", "create"),
    ]
    told = {field["Field"]: field["After"] for field in whole["Differences"][2]["Fields"]}
    assert told["configs.site"] == "/site"
    assert "networks.back" in told
    tasks = whole["Differences"][2]["Tasks"]
    assert [(task["Task"], task["After"]) for task in tasks] == [
        ("web.1", "host-n1"),
        ("web.2", "host-n1"),
    ]
    assert await api.get("service_list") == []


async def test_content_is_never_told(api: Api) -> None:
    for kind in ("secret", "config"):
        spec = {"Name": "pw", "Labels": {}, "Data": data("correct horse")}
        await api.ask(f"{kind}_create", body=spec)
        index = api.cluster.tables.index
        change = asked(f"POST /{kind}s/pw/update", {**spec, "Data": data("battery")}, version=index)
        (found,) = (await plan(api, change))["Differences"]
        assert found["Fields"] == [
            {"Field": "content", "Before": "revision 1", "After": "revision 2"}
        ]
        same = asked(f"POST /{kind}s/pw/update", spec, version=index)
        assert (await plan(api, same))["Differences"] == []


async def test_what_would_be_refused_is_refused_in_the_same_words(api: Api) -> None:
    ports = {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080}]}
    await api.create(service("web", EndpointSpec=ports))
    await api.cluster.settle()
    second = service("other", EndpointSpec=ports)
    refused = await api.refused("service_create", body=second)
    found = await plan(api, asked("POST /services/create", second), asked("POST /swarm/init"))
    taken, unknown = found["Answers"]
    assert (taken["Status"], taken["Body"]["message"]) == refused
    assert unknown["Body"]["message"] == "POST /swarm/init cannot be planned"
    assert found["Differences"] == []


async def test_a_node_that_goes_and_where_its_tasks_would_be(api: Api) -> None:
    await api.cluster.commit(PutNode(record=worker("n2")))
    await api.create(service("web", 2))
    await api.cluster.settle()
    found = await plan(api, asked("DELETE /nodes/n2", force=1))
    node, web = found["Differences"]
    assert (node["Kind"], node["Name"], node["Action"]) == ("node", "host-n2", "remove")
    assert (web["Action"], web["HasGap"]) == ("", False)
    assert [(task["Before"], task["After"]) for task in web["Tasks"]] == [("host-n2", "host-n1")]


async def test_a_forecast_begins_now_and_not_at_the_last_change(api: Api) -> None:
    """Else failures of long ago would keep tasks away from nodes."""
    api.cluster.now += 3600 * SECOND
    call = Call(api.cluster, request(), RequestID("asked"))
    assert await call.time() == api.cluster.now
    assert call.view.time < api.cluster.now - 3599 * SECOND


async def test_a_drain_does_not_list_the_future_runs_of_a_job(api: Api) -> None:
    await api.cluster.commit(PutNode(record=worker("n2")))
    await api.create(
        service("cron", Mode={"ReplicatedJob": {}}, Labels={"swarmd.schedule": "@hourly"})
    )
    await api.cluster.settle()
    for name, role in (("n1", "manager"), ("n2", "worker")):
        body = {"Role": role, "Availability": "drain"}
        drain = asked(f"POST /nodes/{name}/update", body, version=api.cluster.tables.index)
        assert [one["Kind"] for one in (await plan(api, drain))["Differences"]] == ["node"]


@pytest.mark.parametrize("is_update", [False, True])
async def test_the_leader_does_other_work_while_it_compares_many_large_specs(
    api: Api, monkeypatch: pytest.MonkeyPatch, is_update: bool
) -> None:
    requests = []
    for number in range(8):
        spec: Any = service(f"web{number}", 0)
        spec["TaskTemplate"]["ContainerSpec"]["Env"] = [f"V{n}=1" for n in range(300)]
        if is_update:
            stored: Any = await api.get("service_inspect", await api.create(spec))
            line = f"POST /services/{stored['ID']}/update"
            version = stored["Version"]["Index"]
            requests.append(asked(line, {**spec, "Labels": {"new": "yes"}}, version=version))
        else:
            requests.append(asked("POST /services/create", spec))
    of_spec = fields.of_spec
    in_turns = [0]

    def counted(*args: Any) -> fields.Fields:
        in_turns[-1] += 1
        return of_spec(*args)

    monkeypatch.setattr(fields, "of_spec", counted)
    monkeypatch.setattr("swarmd.lib.turns.TURN_S", 0)
    async with asyncio.TaskGroup() as group:
        planning = group.create_task(plan(api, *requests))
        while not planning.done():
            in_turns.append(0)
            await asyncio.sleep(0)
    assert len(planning.result()["Differences"]) == 8
    assert 0 < max(in_turns) <= 4


async def plan_template(api: Api, before: dict[str, object], after: dict[str, object]) -> Any:
    """The plan of a change of the template, while both replicas run on one of two nodes."""
    wanted: Any = service("web", 2)
    wanted["TaskTemplate"] |= before
    await api.create(wanted)
    await api.cluster.settle()
    await api.cluster.commit(PutNode(record=worker("n2")))
    wanted["TaskTemplate"] |= after
    index = api.cluster.tables.index
    return await plan(api, asked("POST /services/web/update", wanted, version=index))


@pytest.mark.parametrize(
    ("change", "replaced"),
    [({"RestartPolicy": {"MaxAttempts": 3}}, []), ({"Placement": {"MaxReplicas": 1}}, ["web.2"])],
)
async def test_only_the_tasks_that_the_leader_would_replace_are_told(
    api: Api, change: dict[str, object], replaced: list[str]
) -> None:
    (web,) = (await plan_template(api, {}, change))["Differences"]
    assert [task["Task"] for task in web.get("Tasks", ())] == replaced


async def test_a_limit_that_would_part_replicas_from_their_data_warns(api: Api) -> None:
    mount = {"Type": "volume", "Source": "data", "Target": "/data"}
    container = {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}
    found = await plan_template(api, container, {"Placement": {"MaxReplicas": 1}})
    assert "away from its data" in " ".join(found["Answers"][0]["Body"]["Warnings"])
    assert not found["Differences"][0].get("Tasks")
