"""What a caller that is limited to a stack learns when the leader chooses its homes."""

import pytest

from swarmd.ports import Volume
from tests.unit.api.access.parts import Client

HOMES = "POST /swarmd/stacks/shop/homes"


def make_query(volume: str, owner: str = "shop_new") -> dict:
    group = {"Owner": owner, "Services": [owner], "Volumes": [{"Name": volume}]}
    return {"Groups": [group], "Services": [owner]}


@pytest.fixture(autouse=True)
async def _fill_n2(root: Client) -> None:
    """It has the homes of both stacks, their volumes, and an old copy of each."""
    names = ("shop_data", "shop_old", "bank_data", "bank_old", "pgdata")
    root.api.volumes["n2"] = [Volume(name=name, driver="local") for name in names]
    spec = (await root.ok("GET /nodes/n2"))["Spec"]
    spec["Labels"] |= {"swarmd.old-copy.shop_old": "yes", "swarmd.old-copy.bank_old": "yes"}
    await root.ok("POST /nodes/n2/update", spec, version=root.version)


async def test_a_tenant_is_told_only_of_its_own_places(root: Client) -> None:
    places = (await root.of().ok("GET /swarmd/stacks/shop/project"))["Places"]
    assert places == {
        "Homes": {"swarmd.home.shop_db.1": ["n2"]},
        "OldCopies": {"shop_old": ["n2"]},
    }


@pytest.mark.parametrize(
    ("volume", "owner"),
    [
        ("bank_data", "shop_new"),
        ("bank_old", "shop_new"),
        ("pgdata", "shop_new"),
        ("shop_unused", "bank_db"),
    ],
)
async def test_the_data_of_others_is_answered_like_data_that_does_not_exist(
    root: Client, volume: str, owner: str
) -> None:
    absent = {"NodeID": "", "Refusal": None, "Volumes": {volume: []}}
    query = make_query(volume, owner)
    assert (await root.of().ok(HOMES, query))["Choices"] == [absent]
    assert (await root.ok(HOMES, query))["Choices"] != [absent]


@pytest.mark.parametrize(("volume", "grants"), [("shop_data", ""), ("pgdata", "volume=pg*")])
async def test_own_and_granted_volumes_are_found(root: Client, volume: str, grants: str) -> None:
    before = root.version
    (choice,) = (await root.of(grants=grants).ok(HOMES, make_query(volume)))["Choices"]
    assert (choice["NodeID"], root.version) == ("n2", before)


async def test_a_tenant_cannot_ask_for_another_stack(root: Client) -> None:
    answer = await root.of().ask("POST /swarmd/stacks/bank/homes", make_query("bank_data"))
    assert answer.status == 404


@pytest.mark.parametrize(
    ("query", "words"),
    [
        ({"Groups": [{"Volumes": [{"Name": "v"}]}] * 5001}, "the limit is 10000"),
        ({"Assumptions": [{"NodeID": "n2", "Adopted": ["v"] * 10_000}]}, "the limit is 10000"),
        ({"Assumptions": [{"NodeID": "invented", "Adopted": ["v"]}]}, "has been removed"),
    ],
)
async def test_a_tenant_cannot_ask_for_unbounded_work(
    root: Client, query: dict, words: str
) -> None:
    assert words in (await root.of().ask(HOMES, query)).text
