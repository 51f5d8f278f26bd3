"""A pull reaches no node and uses no login that the caller's deployment could not."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.agent.actions import Pull
from swarmd.api.access.images import find_project_auth
from swarmd.api.extensions.images import ImageHandlers
from swarmd.errors import NotPermittedError
from swarmd.model.node import Node
from swarmd.model.user import Caller
from tests.unit.api.access.parts import Client, caller, spec
from tests.unit.api.fake_cluster import request


async def pull(root: Client, who: Caller | None, **body: object) -> dict[str, str]:
    """Each node that is asked, with the credentials that it gets."""
    asked = {}

    async def ensure_on(node: Node, order: Pull) -> None:
        asked[node.id] = order.registry_auth

    images = SimpleNamespace(ensure_on=ensure_on, make_auth=lambda _, own: own)
    sent = replace(request(body={"Image": "app:1", **body}), params={"id": "shop"}, caller=who)
    await ImageHandlers(root.api.cluster.view, lambda: images).pull(sent)
    return asked


async def test_a_stored_login_pulls_no_other_repository(root: Client) -> None:
    await root.api.create(spec(container={"Image": "r.test/shop:1"}), {"x-registry-auth": "e30="})
    for who, name, auth in (
        (caller(), "shop", "e30="),
        (caller(), "bank", ""),
        (None, "bank", "e30="),
    ):
        asked = await pull(root, who, Image=f"r.test/{name}:2", Service="shop_web")
        assert set(asked.values()) == {auth}


async def test_a_projects_login_looks_up_only_its_repository_for_its_deployers(
    root: Client,
) -> None:
    body = spec(container={"Image": "r.test/shop:1"})
    body["Labels"] |= {"swarmd.compose": "yes"}
    await root.api.create(body, {"x-registry-auth": "e30="})
    view = root.api.cluster.view()
    own = caller().rights
    assert find_project_auth(view, own, "r.test/shop:2") == "e30="
    assert not find_project_auth(view, own, "r.test/bank:2")
    assert not find_project_auth(view, replace(own, stacks=("bank",)), "r.test/shop:2")


async def test_managers_pull_only_with_their_grant(root: Client) -> None:
    managers = ["node.role==manager"]
    assert list(await pull(root, caller())) == ["n2"]
    assert len(await pull(root, caller(grants="managers"))) == 2
    assert not await pull(root, caller(), Constraints=managers, Policy="never")
    with pytest.raises(NotPermittedError, match="grant managers"):
        await pull(root, caller(), Constraints=managers)


async def test_a_constraint_does_not_locate_the_data_of_another_stack(root: Client) -> None:
    at_bank = ["node.labels.swarmd.home.bank_db.1==yes"]
    with pytest.raises(NotPermittedError, match="grant service=bank_db"):
        await pull(root, caller(), Constraints=at_bank)
    await pull(root, caller(grants="service=bank_db"), Constraints=at_bank)
