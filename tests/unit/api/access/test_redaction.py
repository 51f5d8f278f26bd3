"""What a proxy and a reader see of answers."""

from collections.abc import AsyncGenerator
from typing import Any

import msgspec
import pytest

from swarmd.api import respond
from swarmd.api.access.redaction import redacted
from swarmd.errors import EngineError
from tests.unit.api.fake_cluster import Api, service

HIDDEN = "hunter2"
LABELS = {"traefik.enable": "true", "com.docker.stack.namespace": "shop", "swarmd.x": HIDDEN}
VIEWS = pytest.mark.parametrize("with_labels", [True, False])


def visible(with_labels: bool) -> dict[str, str]:
    return {"com.docker.stack.namespace": "shop"} | (
        {"traefik.enable": "true"} if with_labels else {}
    )


async def seen(route: str, answer: object, with_labels: bool) -> Any:
    body = (await redacted(route, respond.json(answer), with_labels=with_labels)).body
    assert isinstance(body, bytes)
    assert HIDDEN.encode() not in body
    return msgspec.json.decode(body)


@VIEWS
async def test_services_and_tasks_keep_their_addresses_and_lose_what_they_run(
    api: Api, with_labels: bool
) -> None:
    container = {
        "Image": "busybox:latest",
        "TTY": True,
        "Labels": LABELS,
        "Command": [HIDDEN],
        "Args": [HIDDEN],
        "Env": [f"VIRTUAL_HOST={HIDDEN}"],
        "Healthcheck": {"Test": ["CMD", HIDDEN]},
        "Mounts": [{"Type": "bind", "Source": f"/{HIDDEN}", "Target": "/t"}],
    }
    template = {"ContainerSpec": container, "LogDriver": {"Name": "x", "Options": {"t": HIDDEN}}}
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
    await api.create(service(replicas=1, TaskTemplate=template, EndpointSpec=ports))
    await api.cluster.settle()
    (whole,) = await api.get("service_list")
    whole["Spec"]["Labels"] = LABELS
    whole["PreviousSpec"] = whole["Spec"]
    (shown,) = await seen("service_list", [whole], with_labels)
    assert shown == await seen("service_inspect", whole, with_labels)
    assert shown["Endpoint"] == whole["Endpoint"]
    assert shown["Spec"]["Labels"] == visible(with_labels)
    kept = {"Image": "busybox:latest", "TTY": True, "Labels": visible(with_labels)}
    assert shown["Spec"]["TaskTemplate"]["ContainerSpec"] == kept

    (task,) = await api.get("task_list")
    task["Status"]["Err"] = "exec: no such file"
    (shown,) = await seen("task_list", [task], with_labels)
    assert shown["Spec"]["ContainerSpec"] == kept
    assert ("Err" in shown["Status"]) is not with_labels
    (attachment,) = shown["NetworksAttachments"]
    assert attachment["Addresses"] == task["NetworksAttachments"][0]["Addresses"]
    assert attachment["Network"]["Spec"]["Name"] == "ingress"


@VIEWS
async def test_a_container_shows_only_the_variables_that_are_routes(with_labels: bool) -> None:
    networks = {"web": {"IPAddress": "10.0.1.2", "DriverOpts": {"a": HIDDEN}}}
    container = {
        "Id": "c",
        "Path": HIDDEN,
        "OfALaterEngine": HIDDEN,
        "State": {"Running": True, "Health": {"Status": "healthy", "Log": [{"Output": HIDDEN}]}},
        "Config": {"Env": ["VIRTUAL_HOST=a.test", f"VIRTUAL_KEY={HIDDEN}"], "Labels": None},
        "HostConfig": {"NetworkMode": "web", "Binds": [HIDDEN]},
        "NetworkSettings": {"Ports": {"80/tcp": None}, "Networks": networks},
    }
    assert await seen("container_inspect", container, with_labels) == {
        "Id": "c",
        "State": {"Running": True, "Health": {"Status": "healthy"}},
        "Config": {"Env": ["VIRTUAL_HOST=a.test"] if with_labels else [], "Labels": None},
        "HostConfig": {"NetworkMode": "web"},
        "NetworkSettings": {
            "Ports": {"80/tcp": None},
            "Networks": {"web": {"IPAddress": "10.0.1.2"}},
        },
    }
    listed = [{"Id": "c", "Command": HIDDEN, "Mounts": [{"Source": HIDDEN}], "Labels": LABELS}]
    assert await seen("container_list", listed, with_labels) == [
        {"Id": "c", "Labels": visible(with_labels)}
    ]


@VIEWS
async def test_info_shows_no_address_of_a_proxy_or_of_backups(with_labels: bool) -> None:
    spec = {"Labels": {"to": HIDDEN}, "CAConfig": {"ExternalCAs": [{"URL": HIDDEN}]}}
    swarm = {"LocalNodeState": "active", "Cluster": {"ID": "c", "Spec": spec}}
    assert await seen("info", {"HttpProxy": HIDDEN, "Swarm": swarm}, with_labels) == {
        "Swarm": {"LocalNodeState": "active", "Cluster": {"ID": "c", "Spec": {"CAConfig": {}}}}
    }


@VIEWS
async def test_events_of_commands_and_volumes_are_left_out(with_labels: bool) -> None:
    def event(kind: str, action: str, labels: dict[str, str]) -> bytes:
        actor = {"ID": "c", "Attributes": {"name": "web", **labels}}
        return msgspec.json.encode({"Type": kind, "Action": action, "Actor": actor}) + b"\n"

    lines = (
        event("container", f"exec_create: {HIDDEN}", {})
        + event("container", "health_status: healthy", LABELS)
        + event("volume", "mount", {"destination": HIDDEN})
    )

    async def in_pieces() -> AsyncGenerator[bytes]:
        for start in range(0, len(lines), 7):
            yield lines[start : start + 7]

    answer = await redacted("events", respond.stream(in_pieces(), "x"), with_labels=with_labels)
    assert not isinstance(answer.body, bytes)
    assert [msgspec.json.decode(line) async for line in answer.body] == [
        msgspec.json.decode(event("container", "health_status: healthy", visible(with_labels)))
    ]


async def test_errors_and_other_routes_pass_and_an_unreadable_answer_does_not() -> None:
    for route, answer in ("task_list", respond.error(503, "no")), ("usage", respond.json([1])):
        assert await redacted(route, answer, with_labels=True) is answer
    with pytest.raises(EngineError):
        await seen("container_inspect", {"Config": HIDDEN}, with_labels=True)
