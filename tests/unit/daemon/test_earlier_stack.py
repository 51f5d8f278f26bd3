"""Stacks, secrets, configs and autolock that earlier versions stored are opened whole."""

import asyncio
import json
from collections.abc import Iterator
from typing import NamedTuple

import msgspec
import pytest

from swarmd.agent import state as agent_state
from swarmd.api import routes
from swarmd.ca.crypto import X509Crypto
from swarmd.ca.locks import KEY_BYTES, parse_unlock_key
from swarmd.dispatcher.swarm_logins import account_of
from swarmd.errors import WrongKeyError
from swarmd.health.notify.addresses import address_of
from swarmd.linux.disk import FileDisk
from swarmd.model.payload import payload_ids, unseal
from swarmd.peers.sealed_keys import opened
from tests.real.record_stack import RECEIVER, data_of
from tests.real.registry import PASSWORD
from tests.real.versions import (
    FIRST,
    LATEST,
    LEVEL_7,
    LEVEL_8,
    LEVEL_9,
    LEVEL_10,
    RECORDED,
    SAID,
    STATE,
    WITH_STACK,
    unpacked,
)
from tests.unit.api.fake_cluster import Api, request
from tests.unit.daemon.helpers.earlier_state import Json, Reopened, changed, identity_on, replayed

#: The levels from which a recording has a locked manager, and a backup.
LOCK_LEVEL = 3
OPERATIONS_LEVEL = 8


class Manager(NamedTuple):
    disk: FileDisk
    api: Api
    said_then: Json


@pytest.fixture(scope="module", params=sorted({*RECORDED} - {FIRST}), ids=lambda one: one.name)
def manager(request, tmp_path_factory) -> Iterator[Manager]:
    folder = request.param / WITH_STACK
    said = json.loads((folder / SAID).read_text())
    disk = FileDisk(unpacked(folder / STATE, tmp_path_factory.mktemp("state")) / "manager")
    identity = identity_on(disk)
    if lock := said.get("swarm/unlockkey"):
        identity = opened(identity, parse_unlock_key(lock["UnlockKey"]), X509Crypto())
    store = asyncio.run(replayed(disk, identity, voters=1))
    yield Manager(disk, Api(Reopened(store.glance(), said)), said)
    disk.close()


async def test_the_api_gives_the_recorded_answers(manager: Manager) -> None:
    for path, then in manager.said_then.items():
        route = routes.find("GET", f"/{path}")
        asked = msgspec.structs.replace(request(), params=route.params)
        answer = await manager.api.front.answer(route.name, asked)
        assert changed(then, json.loads(answer.body)) == [], path


def test_secrets_and_configs_keep_their_data(manager: Manager) -> None:
    view = manager.api.cluster.view()
    found = {one.spec.name: unseal(X509Crypto(), one) for one in view.secrets().values()}
    found |= {one.spec.name: one.data for one in view.configs().values()}
    names = ("shop_password1", "shop_password2", "shop_site1", "shop_site2")
    if view.cluster.feature_level >= OPERATIONS_LEVEL:
        names += ("backup_password",)
    assert found == {name: data_of(name) for name in names}


def test_the_agent_still_knows_the_files_of_its_task(manager: Manager) -> None:
    view = manager.api.cluster.view()
    (service,) = view.services_in("shop")
    specs = agent_state.load(manager.disk, view.cluster.id).assignments.specs
    (stored,) = (one for one in specs if one.version == service.spec_version)
    secret, config = payload_ids(stored.spec)
    assert view.secret(secret).spec.name == "shop_password2"
    assert view.config(config).spec.name == "shop_site2"


@pytest.mark.parametrize(
    "manager",
    [LEVEL_7, LEVEL_8, LEVEL_9, LEVEL_10, LATEST],
    indirect=True,
    ids=lambda folder: folder.name,
)
async def test_a_terminal_and_the_change_of_a_user_are_remembered(manager: Manager) -> None:
    (user,) = manager.api.cluster.view().cluster.users
    assert (user.name, user.version) == ("ada", 1)
    events = (await manager.api.get("history"))["Events"]
    assert [event["Action"] for event in events].count("terminal") == 1


@pytest.mark.parametrize("manager", [LATEST], indirect=True, ids=lambda folder: folder.name)
async def test_the_history_shows_variables_only_on_request(manager: Manager) -> None:
    async def list_values(**query: int) -> set[str]:
        events = (await manager.api.get("history", limit=1000, **query))["Events"]
        changes = (change for event in events for change in event["Fields"])
        return {
            change["After"]
            for change in changes
            if change["Field"].startswith(("environment.", "command")) and change["After"]
        }

    assert await list_values() == {"(hidden)"}
    assert "(hidden)" not in await list_values(values=1)


@pytest.mark.parametrize(
    "manager", [LEVEL_8, LEVEL_9, LEVEL_10, LATEST], indirect=True, ids=lambda folder: folder.name
)
def test_logins_receivers_and_the_ca_of_routes_keep_their_secrets(manager: Manager) -> None:
    view = manager.api.cluster.view()
    crypto = X509Crypto()
    assert [account_of(crypto, login).password for login in view.logins().values()] == [PASSWORD]
    assert [address_of(crypto, receiver) for receiver in view.receivers().values()] == [RECEIVER]
    assert "PRIVATE KEY" in view.cluster.route_ca.key


def test_a_locked_manager_needs_its_key(manager: Manager) -> None:
    identity = identity_on(manager.disk)
    is_locked = manager.api.cluster.view().cluster.feature_level >= LOCK_LEVEL
    assert bool(identity.raft_key) is not is_locked
    if is_locked:
        with pytest.raises(WrongKeyError):
            opened(identity, bytes(KEY_BYTES), X509Crypto())
