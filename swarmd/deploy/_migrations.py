"""Lets a running migration finish before a deployment replaces it.

A *migration* is a service whose successful completion another service waits for.
"""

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
    """Wait for the service's running tasks to end, if the deployment changes the service.

    Raises UnavailableError if that takes too long.
    """
    task_ids = _list_running(client, name)
    if not task_ids or name not in list_changed():
        return
    stop_command = f"swarmd -p {stack} stop {name.removeprefix(f'{stack}_')}"
    messages.progress(f"Waiting for {name}, which is still running")
    list_running = partial(_list_running, client, name)
    polled_task_ids = poll(list_running, interval_s=_POLL_INTERVAL_S, timeout_s=_TIMEOUT_S)
    if not any(task_ids.isdisjoint(running_ids) for running_ids in polled_task_ids):
        raise UnavailableError(
            f"nothing was deployed, because that would stop {name} half way: deploy again "
            f"when it has ended. If it hangs, first run `{stop_command}`"
        )


def _list_running(client: Client, service: str) -> set[str]:
    tasks = client.list("/tasks", filters({"service": [service]}))
    return {
        task["ID"]
        for task in tasks
        if task["Status"]["State"] == "running" and task["DesiredState"] != "shutdown"
    }
