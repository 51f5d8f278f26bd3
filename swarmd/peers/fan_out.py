"""Asks all ready nodes the same question, a few at a time."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection

from swarmd.errors import SwarmError
from swarmd.model.node import Node, NodeState
from swarmd.ports import Seconds
from swarmd.store.view import View

_MAX_CONCURRENT_CALLS = 32


async def for_ready_nodes(
    view: View,
    ask: Callable[[Node], Awaitable[None]],
    *,
    each_s: Seconds,
    all_s: Seconds,
    among: Collection[str] | None = None,
) -> None:
    """Call `ask` for each ready node, or for the ready ones `among` these ids.

    A node is skipped if it fails or takes longer than `each_s`.  All calls end after `all_s`.
    """
    chosen = view.nodes().values() if among is None else filter(None, map(view.node, sorted(among)))
    nodes = (node for node in chosen if node.status.state is NodeState.READY)

    worker_count = _MAX_CONCURRENT_CALLS
    if among is not None:
        worker_count = min(worker_count, len(among))

    async def work() -> None:
        # The workers share the generator `nodes`, so each node is asked once.
        for node in nodes:
            with contextlib.suppress(SwarmError, TimeoutError):
                async with asyncio.timeout(each_s):
                    await ask(node)

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(all_s), asyncio.TaskGroup() as group:
            for _ in range(worker_count):
                group.create_task(work())
