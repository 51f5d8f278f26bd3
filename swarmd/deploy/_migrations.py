"""Lets a running migration finish before a deployment replaces it."""

from collections.abc import Callable, Collection
from functools import partial

from swarmd.client.http import Client, filters
from swarmd.client.polling import poll
from swarmd.deploy.messages import Messages
from swarmd.errors import UnavailableError
from swarmd.ports import Seconds

_TIMEOUT_S: Seconds = 300.0
_POLL_INTERVAL_S: Seconds = 1.0


def await_migration(
    client: Client,
    stack: str,
    name: str,
    list_changed: Callable[[], Collection[str]],
    messages: Messages,
) -> None:
    """Wait for the present attempt of this service, if the deployment changes it.

    Raises UnavailableError if that takes too long.
    """
    if not (task_ids := _list_running(client, name)) or name not in list_changed():
        return
    stop = f"swarmd -p {stack} stop {name.removeprefix(f'{stack}_')}"
    messages.progress(f"Waiting for {name}, which is still running")
    ask = partial(_list_running, client, name)
    rounds = poll(ask, interval_s=_POLL_INTERVAL_S, timeout_s=_TIMEOUT_S)
    if not any(map(task_ids.isdisjoint, rounds)):
        raise UnavailableError(
            f"nothing was deployed, because that would stop {name} half way: deploy again "
            f"when it has ended. If it hangs, first run `{stop}`"
        )


def _list_running(client: Client, service: str) -> set[str]:
    tasks = client.list("/tasks", filters({"service": [service]}))
    return {
        task["ID"]
        for task in tasks
        if task["Status"]["State"] == "running" and task["DesiredState"] != "shutdown"
    }
