"""Lets a running migration finish before a deployment replaces it."""

from collections.abc import Callable, Collection, Mapping
from functools import partial

from swarmd.client.http import Client, filters
from swarmd.client.polling import poll
from swarmd.compose import api
from swarmd.deploy.messages import Messages
from swarmd.errors import UnavailableError
from swarmd.model.scheduling.dependencies import Condition, parse_dependencies
from swarmd.ports import Seconds

_TIMEOUT_S: Seconds = 300.0
_POLL_INTERVAL_S: Seconds = 1.0


def await_migrations(
    client: Client,
    stack: str,
    deployed: Mapping[str, api.ServiceSpec],
    list_changed: Callable[[], Collection[str]],
    messages: Messages,
) -> None:
    """Wait for the present attempt of each changed service whose completion another one awaits.

    Raises UnavailableError if that takes too long.
    """
    awaited = {
        name
        for spec in deployed.values()
        for name, condition in parse_dependencies(spec["Labels"]).items()
        if condition is Condition.COMPLETED and name in deployed
    }
    for name in sorted(awaited):
        if not (task_ids := _list_running(client, name)) or name not in list_changed():
            continue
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
