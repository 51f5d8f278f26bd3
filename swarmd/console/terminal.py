"""A shell in a task's container, on any node.

Binary messages carry the terminal's bytes.  The page sends its size as text: `[columns, rows]`.
"""

import asyncio
import contextlib
import logging
import re

import msgspec
from aiohttp import WSCloseCode, WSMsgType, web

from swarmd.console.client import ID, Client, HttpError
from swarmd.model.user import User

log = logging.getLogger(__name__)

#: Prints its pid first: the engine leaves a shell running when its client disconnects.
_SHELL = "echo $$; command -v bash >/dev/null && exec bash; exec sh"
_HANG_UP_TIMEOUT_S = 3


async def run(client: Client, user: User, task_id: str, page: web.WebSocketResponse) -> None:
    """Connect the page to a new shell until either ends."""
    task = await client.get(f"/tasks/{task_id}")
    if task["Status"]["State"] != "running":
        raise HttpError(409, "This task is not running.")
    service = await client.get(f"/services/{task['ServiceID']}")
    # The container is addressed by name, because a worker could report any other container's id.
    container = f"{service['Spec']['Name']}.{task.get('Slot') or task['NodeID']}.{task['ID']}"
    attached = dict.fromkeys(("AttachStdin", "AttachStdout", "AttachStderr", "Tty"), True)
    path = await _create_exec(client, container, _SHELL, Env=["TERM=xterm-256color"], **attached)
    await _record(client, user, task["ID"])
    async with client.hijack(f"{path}/start", {"Tty": True}) as (reader, writer):
        pid = (await reader.readline()).strip()
        if not pid.isdigit():
            raise HttpError(409, f"Cannot start sh here: {pid.decode(errors='replace')}")
        try:
            async with asyncio.TaskGroup() as group:
                output = group.create_task(_copy_output(reader, page))
                await _copy_input(client, path, page, writer)
                output.cancel()
        finally:
            if not reader.at_eof():
                # The user may just have lost its rights.
                await _hang_up(client.of(user, with_limits=False), container, int(pid))


async def _record(client: Client, user: User, task_id: str) -> None:
    """Record the terminal in the history.  No shell starts without its record."""
    await client.post(f"/swarmd/tasks/{task_id}/terminal")
    log.info("%s opened a terminal in the task %s", user.name, task_id)


def _check_exec_id(exec_id: str) -> str:
    """Validate an exec id, which comes from a worker and becomes part of a path."""
    if not re.fullmatch(ID, exec_id):
        raise HttpError(502, "The task's node reported an invalid id.")
    return exec_id


async def _create_exec(client: Client, container: str, script: str, **options: object) -> str:
    created = await client.post(
        f"/containers/{container}/exec", {"Cmd": ["sh", "-c", script], **options}
    )
    return f"/exec/{_check_exec_id(created['Id'])}"


async def _copy_output(reader: asyncio.StreamReader, page: web.WebSocketResponse) -> None:
    while data := await reader.read(65536):
        await page.send_bytes(data)
    await page.close()


async def _copy_input(
    client: Client, path: str, page: web.WebSocketResponse, writer: asyncio.StreamWriter
) -> None:
    async for message in page:
        if message.type is WSMsgType.BINARY:
            writer.write(message.data)
            await writer.drain()
        elif message.type is WSMsgType.TEXT:
            try:
                columns, rows = msgspec.json.decode(message.data, type=tuple[int, int])
            except msgspec.DecodeError:
                await page.close(code=WSCloseCode.UNSUPPORTED_DATA)
                return
            with contextlib.suppress(HttpError):  # the shell may just have exited
                await client.post(f"{path}/resize", query={"w": str(columns), "h": str(rows)})


async def _hang_up(client: Client, container: str, pid: int) -> None:
    try:
        async with asyncio.timeout(_HANG_UP_TIMEOUT_S):
            path = await _create_exec(client, container, f"kill -HUP {pid}")
            await client.post(f"{path}/start", {"Detach": True})
    except (HttpError, TimeoutError) as error:
        log.warning("could not end the shell in the container %s: %r", container, error)
