"""Keeps the console's copy of the swarm's nodes and tasks, and updates that copy incrementally.

The nodes and tasks are too many to list them all again after every change.
"""

import msgspec

from swarmd.console.client import Client, Json
from swarmd.console.summary import ListedTask


class _Changes(msgspec.Struct, frozen=True, rename="pascal"):
    index: int
    nodes: list[Json]
    tasks: list[ListedTask]
    node_ids: list[str] = msgspec.field(name="NodeIDs")
    task_ids: list[str] = msgspec.field(name="TaskIDs")


class Mirror:
    """Asks only for the objects that were written since its last update."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._index = 0
        self.nodes: dict[str, Json] = {}
        self.tasks: dict[str, ListedTask] = {}

    async def update(self) -> None:
        """Fetch the changes.  Start over if the daemon has another log now, as after a restore."""
        if not await self._load(self._index):
            await self._load(0)

    async def _load(self, since: int) -> bool:
        """Apply the changes since an index.  Return False if they do not fit this copy."""
        changes: _Changes = await self._client.get("/swarmd/index", {"since": str(since)}, _Changes)
        if changes.index < since:
            return False
        nodes = self.nodes | {node["ID"]: node for node in changes.nodes}
        tasks = self.tasks | {task.id: task for task in changes.tasks}
        try:
            self.nodes = {key: nodes[key] for key in changes.node_ids}
            self.tasks = {key: tasks[key] for key in changes.task_ids}
        except KeyError:
            return False
        self._index = changes.index
        return True
