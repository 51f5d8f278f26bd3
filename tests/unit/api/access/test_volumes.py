"""What a caller that is limited to a stack learns of the nodes' volumes."""

import json
from typing import Any

import msgspec

from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.ports import Volume
from swarmd.ports.engine import Writer
from tests.unit.api.access.parts import Client, caller
from tests.unit.api.fake_cluster import request


class Reports:
    """Answers as `VolumeReports` does, for the node n2."""

    def __init__(self, *volumes: Volume) -> None:
        self.volumes = volumes

    async def collect(self, *_args: object, **_flags: object) -> tuple[object, object]:
        return {"n2": self.volumes}, {}

    async def collect_writers(self, *_args: object, **_flags: object) -> object:
        mine = Writer(
            id="1", name="mine", sources=("pgdata", "bank_data", "/srv/shop", "/srv/bank")
        )
        return {"n2": [mine, Writer(id="2", name="theirs", sources=("bank_data",))]}


async def list_volumes(root: Client, reports: Reports, grants: str, **query: str) -> Any:
    handlers = VolumeHandlers(root.api.cluster.view, lambda: reports, None)
    asked = msgspec.structs.replace(request(query=query), caller=caller(grants=grants))
    return json.loads((await handlers.of_nodes(asked)).body)


async def test_the_list_has_granted_volumes_and_those_of_own_tasks(root: Client) -> None:
    view = root.api.cluster.view()

    def volume(name: str, service: str) -> Volume:
        (task_id,) = view.tasks_of(view.service_named(service).id)
        return Volume(name=name, driver="local", running=(f"{service}.1.{task_id}",))

    others = (volume(name, "bank_db") for name in ("pgdata", "bank_data", "b" * 64))
    listed = await list_volumes(root, Reports(volume("a" * 64, "shop_db"), *others), "volume=pg*")
    users = {volume["Name"]: volume["UsedBy"] for volume in listed["Volumes"]}
    assert users == {"a" * 64: ["shop_db.1"], "pgdata": []}


async def test_a_node_shows_old_copies_only_of_volumes_that_the_caller_sees(root: Client) -> None:
    marks = [f"swarmd.old-copy.{name}" for name in ("pgdata", "shop_old", "bank_ledger")]
    spec = (await root.ok("GET /nodes/n2"))["Spec"]
    spec["Labels"] |= dict.fromkeys(marks, "yes")
    await root.ok("POST /nodes/n2/update", spec, version=root.version)
    shown = (await root.of(grants="volume=pgdata").ok("GET /nodes/n2"))["Spec"]["Labels"]
    assert [mark for mark in marks if mark in shown] == marks[:2]


async def test_only_the_writers_of_the_callers_data_are_shown(root: Client) -> None:
    listed = await list_volumes(root, Reports(), "volume=pgdata bind=/srv/shop", writers="1")
    (writer,) = listed["Writers"]["n2"]
    assert (writer["Name"], writer["Sources"]) == ("mine", ["pgdata", "/srv/shop"])
