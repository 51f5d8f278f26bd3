"""The history through the API: principals, filters, pages and past states."""

import base64
import zlib
from typing import Any

import pytest
from msgspec.structs import replace

from swarmd.cli.commands.history import events_text, state_text
from swarmd.store.entry import PutNode
from swarmd.wire.times import rfc3339
from tests.unit.api.fake_cluster import Api, FakeCluster, service, worker


async def history(api: Api, route: str = "history", **query: Any) -> Any:
    return await api.get(route, **query)


async def lines(api: Api, **query: Any) -> list[str]:
    return [f"{one['Name']} {one['Text']}" for one in (await history(api, **query))["Events"]]


async def scale(api: Api, replicas: int) -> None:
    query = {"version": api.cluster.tables.index}
    answer = await api.ask("service_update", id="web", body=service("web", replicas), query=query)
    assert answer.status == 200
    await api.cluster.settle()


async def test_a_removed_service_is_found_with_its_changes_and_tasks(api: Api) -> None:
    identity = await api.create(service("web", 0))
    await api.create(service("web2", 1))
    await scale(api, 1)
    await api.ask("service_remove", id="web")
    await api.cluster.settle()
    assert await lines(api, object="WEB") == [
        "web created",
        "web updated",
        "web.1 created, assigned to host-n1",
        "web.1 started on host-n1",
        "web removed",
        "web.1 asked to stop on host-n1",
        "web.1 shutdown on host-n1",
    ]
    assert await lines(api, object=identity[:12]) == await lines(api, object="web")
    printed = events_text(await history(api, object="web"))
    assert " root " in printed
    assert "~ deploy.replicas: 0 → 1" in printed


async def test_the_user_survives_forwarding(api: Api) -> None:
    follower = FakeCluster(first_token=1000)
    follower.said = api.cluster.said
    follower.leads = False
    follower.leader = api.nouns
    await Api(follower).create(service(), headers={"x-swarmd-user": "alice"})
    (event,) = (await history(api, object="web"))["Events"]
    assert event["Principal"] == "alice via uid=0@unix"


@pytest.mark.parametrize("user", ["a\x1b[2J", "a" * 129, "\udcff"], ids=["escape", "long", "bytes"])
async def test_an_invalid_user_changes_nothing(api: Api, user: str) -> None:
    status, _ = await api.refused("service_create", body=service(), headers={"x-swarmd-user": user})
    assert (status, api.cluster.tables.services()) == (400, {})


async def test_filters_and_pages(api: Api) -> None:
    await api.cluster.commit(PutNode(record=worker("n2")))
    await api.create(service("shop_web", 2))
    created = rfc3339(api.cluster.now)
    await api.cluster.settle()
    assert await lines(api, object="shop", kind="service") == ["shop_web created"]
    assert await lines(api, since=created, until=created) == ["shop_web created"]
    assert await lines(api, node="host-n2") == [
        "host-n2 joined",
        "shop_web.2 created, assigned to host-n2",
        "shop_web.2 started on host-n2",
    ]
    last = await history(api, limit=3)
    rest = await history(api, before=last["Events"][0]["Number"])
    assert (last["HasMore"], rest["HasMore"]) == (True, False)
    assert rest["Events"] + last["Events"] == (await history(api))["Events"]


async def test_no_credentials_are_stored_and_passwords_are_not_shown(api: Api) -> None:
    data = base64.b64encode(b"the content").decode()
    for route in ("secret_create", "config_create"):
        assert (await api.ask(route, body={"Name": "file", "Data": data})).status == 201
    template = {"ContainerSpec": {"Image": "x", "Env": ["DB_PASSWORD=hunter2"]}}
    await api.create(service(TaskTemplate=template), headers={"x-registry-auth": "cmVnaXN0cnk="})
    view = api.cluster.view()
    (secret,) = view.secrets().values()
    stored = b"".join(zlib.decompress(chunk.data) for chunk in view.object_history.chunks())
    assert secret.id.encode() in stored
    for private in (b"the content", secret.key, secret.sealed, b"cmVnaXN0cnk="):
        assert private not in stored
    assert "+ environment.DB_PASSWORD: (hidden)" in events_text(await history(api))


async def test_values_are_shown_only_on_request(api: Api) -> None:
    def with_values(text: str) -> Any:
        container = {"Image": "x", "Env": [f"STRIPE_SK={text}"], "Args": [f"-p{text}"]}
        return service(TaskTemplate={"ContainerSpec": container})

    await api.create(with_values("hush1"))
    query = {"version": api.cluster.tables.index}
    await api.ask("service_update", id="web", body=with_values("hush2"), query=query)

    unasked = await history(api)
    assert "hush" not in str(unasked)
    assert "~ environment.STRIPE_SK: changed" in events_text(unasked)
    assert "--show-values" in events_text(unasked)
    asked = events_text(await history(api, values=1))
    assert "~ command: -phush1 → -phush2" in asked
    assert "--show-values" not in asked


async def test_a_config_s_date_and_history_change_only_with_the_config(api: Api) -> None:
    async def update(data: bytes) -> dict[str, object]:
        query = {"version": (await api.get("config_inspect", "file"))["Version"]["Index"]}
        body = {"Name": "file", "Data": base64.b64encode(data).decode()}
        assert (await api.ask("config_update", id="file", body=body, query=query)).status == 200
        return await api.get("config_inspect", "file")

    await api.ask("config_create", body={"Name": "file", "Data": base64.b64encode(b"a").decode()})
    before = await api.get("config_inspect", "file")
    assert await update(b"a") == before
    assert (await update(b"b"))["UpdatedAt"] != before["UpdatedAt"]
    texts = [event["Text"] for event in (await history(api, kind="config"))["Events"]]
    assert sorted(texts) == ["created", "created", "revision 1 removed"]


async def test_a_long_hostname_takes_little_of_the_history(api: Api) -> None:
    (node,) = api.cluster.view().nodes().values()
    description = replace(node.description, hostname="x" * 200_000)
    await api.cluster.commit(PutNode(record=replace(node, description=description)))
    await api.create(service("web", 1))
    await api.cluster.settle()
    for log in (api.cluster.view().object_history, api.cluster.view().task_history):
        assert 0 < sum(chunk.size for chunk in log.chunks()) < 10_000


async def test_a_past_state_has_what_was_removed_since(api: Api) -> None:
    await api.create(service("web", 2))
    await api.cluster.settle()
    then = rfc3339(api.cluster.now)
    await scale(api, 3)
    await api.ask("service_remove", id="web")
    await api.create(service("later"))
    await api.cluster.settle()
    found = await history(api, "history_state", at=then)
    assert [(s["Name"], s["Running"], s["Replicas"]) for s in found["Services"]] == [("web", 2, 2)]
    rows = [line.split() for line in state_text(found).splitlines()]
    assert ["web.2", "host-n1", "running", "running"] in rows


@pytest.mark.parametrize(
    ("route", "query", "message"),
    [
        ("history", {"since": "yesterday"}, "invalid since"),
        ("history", {"limit": "0"}, "invalid limit"),
        ("history", {"limit": "1001"}, "at most 1000"),
        ("history", {"kind": "pod"}, "unknown kind pod"),
        ("history_state", {}, "name a time"),
        ("history_state", {"at": "5"}, "the history begins at"),
    ],
)
async def test_bad_queries(api: Api, route: str, query: dict[str, str], message: str) -> None:
    status, text = await api.refused(route, query=query)
    assert status == 400
    assert message in text


async def test_a_command_and_a_backup_are_recorded_and_change_nothing(api: Api) -> None:
    await api.create(service("web", 1))
    await api.cluster.settle()
    (task,) = api.cluster.view().tasks()
    before = await history(api, "history_state", at=rfc3339(api.cluster.view().time))
    for access, identity in (("exec", task.id), ("backup", task.node_id)):
        assert (await api.ask(f"history_{access}", id=identity)).status == 204
    events = (await history(api))["Events"][-2:]
    assert [(one["Name"], one["Action"], one["Text"], one["Principal"]) for one in events] == [
        ("web", "exec", "command run in web.1 on host-n1", "uid=0@unix"),
        ("host-n1", "backup", "backup taken", "uid=0@unix"),
    ]
    after = await history(api, "history_state", at=rfc3339(api.cluster.view().time))
    assert {**after, "At": ""} == {**before, "At": ""}
