"""Updates of services whose `swarmd.*` labels turn autoscaling on, or predate their meaning."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.cli.commands.explain import told
from swarmd.model.node import NodeDescription
from swarmd.model.settings import is_autoscaled
from swarmd.store.entry import PutNode, PutSpec
from tests.unit.api.fake_cluster import Api, service

AUTOSCALED = {"swarmd.autoscale": "cpu=0.5", "swarmd.min": "3", "swarmd.max": "9"}
ONE_DEVICE = {
    "Type": "volume",
    "Source": "d{{.Task.Slot}}",
    "Target": "/d",
    "VolumeOptions": {"DriverConfig": {"Name": "local", "Options": {"device": "/srv"}}},
}


async def update(api: Api, replicas: int, labels: dict[str, str]) -> Any:
    body = service(replicas=replicas, Labels=labels)
    query = {"version": api.cluster.view().index}
    answer = await api.ask("service_update", id="web", body=body, query=query)
    assert isinstance(answer.body, bytes)
    return msgspec.json.decode(answer.body)


async def test_scaling_is_warned_about_before_the_first_decision(api: Api) -> None:
    await api.create(service())
    assert await update(api, 1, AUTOSCALED) == {"Warnings": None}
    assert await update(api, 3, AUTOSCALED) == {"Warnings": None}
    for replicas in (1, 5):
        assert "is ignored" in (await update(api, replicas, AUTOSCALED))["Warnings"][0]


@pytest.mark.parametrize(
    "name",
    ["autoscale", "sticky", "rebalance", "strategy", "depends-on", "gpus", "timetable", "prefer"],
)
async def test_a_label_that_an_older_version_accepted_blocks_no_update(api: Api, name: str) -> None:
    labels = {f"swarmd.{name}": "of course"}
    web = await api.create(service())
    assert "message" in await update(api, 5, labels)
    (stored,) = api.cluster.view().specs_of(web).values()
    await api.cluster.commit(
        PutSpec(record=replace(stored, spec=replace(stored.spec, labels=labels)))
    )
    assert not is_autoscaled(labels)  # or the CLI would refuse to scale
    assert await update(api, 5, labels) == {"Warnings": None}
    assert "message" in await update(api, 5, {f"swarmd.{name}": "why not"})
    assert "message" in await update(api, 5, {**labels, "swarmd.ordered": "true"})


@pytest.mark.parametrize("zone", ["localtime", "Mars/Olympus"])
@pytest.mark.parametrize(
    ("mode", "before", "good", "bad"),
    [
        (
            "Replicated",
            {"timetable": "@daily=2", "max": "5"},
            {"timetable": "@daily=3"},
            {"max": "1"},
        ),
        ("ReplicatedJob", {"schedule": "@daily"}, {"concurrency": "replace"}, {"schedule": "x"}),
    ],
)
async def test_a_stored_time_zone_that_is_now_refused_blocks_no_update(
    api: Api,
    zone: str,
    mode: str,
    before: dict[str, str],
    good: dict[str, str],
    bad: dict[str, str],
) -> None:
    def labels(changes: dict[str, str]) -> dict[str, str]:
        return {f"swarmd.{k}": v for k, v in (before | {"time-zone": zone} | changes).items()}

    async def status(changes: dict[str, str]) -> int:
        body = service(Labels=labels(changes), Mode={mode: {}})
        query = {"version": api.cluster.view().index}
        return (await api.ask("service_update", id="web", body=body, query=query)).status

    web = await api.create(service(Labels=labels({"time-zone": "UTC"}), Mode={mode: {}}))
    assert await status({}) == 400
    (stored,) = api.cluster.view().specs_of(web).values()
    await api.cluster.commit(
        PutSpec(record=replace(stored, spec=replace(stored.spec, labels=labels({}))))
    )
    changes = ({}, bad, {"time-zone": "right/UTC"}, good, {"time-zone": "Asia/Tokyo"})
    assert [await status(one) for one in changes] == [200, 400, 400, 200, 200]


@pytest.mark.parametrize(
    ("labels", "template", "warning"),
    [
        ({"swarmd.autoscaling": "cpu=1"}, {}, "did you mean swarmd.autoscale?"),
        ({"swarmd.max": "3"}, {}, "no effect alone"),
        ({**AUTOSCALED, "swarmd.autoscale": "cpu=60"}, {}, "60 cores per task"),
        ({**AUTOSCALED, "swarmd.autoscale": "memory=80"}, {}, "80 bytes per task"),
        ({}, {"ContainerSpec": {"Image": "a", "Labels": AUTOSCALED}}, "deploy.labels"),
        ({}, {"ContainerSpec": {"Image": "a", "Mounts": [ONE_DEVICE]}}, "share one directory"),
        ({}, {"Placement": {"Constraints": ["node.id==a || b"]}}, "the value 'a || b'"),
    ],
)
async def test_a_likely_mistake_is_accepted_with_a_warning(
    api: Api, labels: dict[str, str], template: dict[str, Any], warning: str
) -> None:
    body = service(Labels=labels)
    body["TaskTemplate"] |= template
    (text,) = msgspec.json.decode((await api.ask("service_create", body=body)).body)["Warnings"]
    assert warning in text


async def test_explain_names_the_next_run(api: Api) -> None:
    labels = {"swarmd.schedule": "0 3 * * *", "swarmd.time-zone": "Asia/Tokyo"}
    await api.create(service(Labels=labels, Mode={"ReplicatedJob": {}}))
    found = msgspec.json.decode((await api.ask("service_explain", id="web")).body)
    assert any(line.endswith("03:00 JST.") for line in told(found))


@pytest.mark.parametrize("source", ["/var/run/docker.sock", "/run/swarmd.sock"])
async def test_a_new_mount_of_a_whole_api_gets_a_warning_with_the_remedy(
    api: Api, source: str
) -> None:
    for node in api.cluster.view().nodes().values():
        description = NodeDescription(hostname=node.hostname, holds_socket=True)
        await api.cluster.commit(PutNode(record=replace(node, description=description)))
    mounts = [{"Type": "bind", "Source": source, "Target": "/s", "ReadOnly": True}]
    body = service(TaskTemplate={"ContainerSpec": {"Image": "a", "Mounts": mounts}})
    (text,) = msgspec.json.decode((await api.ask("service_create", body=body)).body)["Warnings"]
    assert "--api discover" in text
    version = (await api.get("service_inspect", "web"))["Version"]["Index"]
    again = await api.ask("service_update", id="web", body=body, query={"version": version})
    assert msgspec.json.decode(again.body) == {"Warnings": None}
