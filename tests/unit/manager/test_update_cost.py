"""An update pays only for the features that its spec uses."""

import asyncio
import cProfile
import json
from collections import Counter
from inspect import unwrap
from pathlib import Path

import swarmd
from swarmd.api.message import Request
from swarmd.dispatcher.control.passes import control
from swarmd.lib.bell import TimedEvent
from swarmd.lib.timeouts import Timeouts
from swarmd.manager.manager import Manager
from swarmd.raft.keys import KeyFile
from swarmd.raft.status import status_of
from swarmd.raft.storage import Storage
from swarmd.store.view import View
from tests.unit.daemon.scene import INIT
from tests.unit.daemon.swarm import API
from tests.unit.manager.helpers.write_cost import create

SOURCE = Path(swarmd.__file__).parent
#: Calls of swarmd's own functions.  Before you raise it, skip the new work for specs that do not need it.
MAX_CALLS = 1472


async def start_with_service(scene):
    daemon = await scene.up()
    await daemon.init(INIT)
    await create(daemon, "web")
    return daemon


async def update(daemon, number):
    """Read the service and write it back with another label, as `benchmarks.api_rate` does."""

    async def ask(route, method, query, body):
        request = Request(
            method=method,
            target="/services/web",
            params={"id": "web"},
            query=query,
            version=API,
            headers={"content-type": "application/json"},
            body=body,
        )
        response = await handlers[route](request)
        assert response.status == 200, response
        return json.loads(response.body)

    handlers = daemon.nouns.handlers()
    with cProfile.Profile() as profile:
        service = await ask("service_inspect", "GET", {}, b"")
        spec = json.dumps(service["Spec"] | {"Labels": {"number": str(number)}}).encode()
        await ask("service_update", "POST", {"version": str(service["Version"]["Index"])}, spec)
        await asyncio.sleep(0.002)
    return profile


def count_own_calls(profile):
    """Calls by code object."""
    calls = Counter()
    for entry in profile.getstats():
        code = entry.code
        if not isinstance(code, str):
            file = Path(code.co_filename)
            if file.is_relative_to(SOURCE) and not file.is_relative_to(SOURCE / "sim"):
                calls[code] += entry.callcount
    return calls


async def profile_updates(daemon, updates):
    return [count_own_calls(await update(daemon, number)) for number in range(updates)]


def test_a_plain_update_stays_within_its_budget_of_calls(scene):
    async def story():
        daemon = await start_with_service(scene)
        await asyncio.sleep(5)
        # The cheapest leaves out periodic work.  The first ones have no old spec to delete.
        counts = await profile_updates(daemon, 9)
        calls = min(counts[3:], key=Counter.total)
        assert 0 < calls.total() <= MAX_CALLS, calls.most_common(20)

    scene.run(story())


def test_only_a_stream_of_writes_without_effect_shares_its_control_rounds(scene):
    async def count_rounds(daemon, updates):
        counts = await profile_updates(daemon, updates)
        return sum(calls[control.__code__] for calls in counts)

    async def story():
        daemon = await start_with_service(scene)
        await count_rounds(daemon, 20)
        assert 0 < await count_rounds(daemon, 30) < 15
        await asyncio.sleep(5)
        assert await count_rounds(daemon, 5) == 5

    scene.run(story())


def test_an_update_on_a_single_manager_sets_no_timer_and_skips_needless_work(scene):
    async def story():
        daemon = await start_with_service(scene)
        await asyncio.sleep(5)
        counts = await profile_updates(daemon, 9)
        calls = min(counts, key=Counter.total)
        needless = (
            TimedEvent.cancel_timer,
            Timeouts._set_timer,
            Manager._wait_until_deposed,
            KeyFile._write_shards,
            status_of,
            Storage._new_salt,
            View.__init__,
        )
        assert [function for function in needless if unwrap(function).__code__ in calls] == []

    scene.run(story())
