"""Fetches the secrets and configs of tasks from the leader, and keeps them in memory only.

Each task with secrets or configs has its own folder while its container exists.  The folder's
content never changes, because a secret's data and a task's references are immutable.  So a
restarted daemon reuses the folder without asking a manager.
"""

import logging
import re
import stat
from collections.abc import Awaitable, Callable

from swarmd.agent.actions import Outcome
from swarmd.agent.masking import mask_outcome
from swarmd.agent.program_user import ROOT, choose_owner, list_script_paths, needs_group_access
from swarmd.errors import (
    EngineError,
    NotFoundError,
    NotPermittedError,
    PreconditionError,
    UnavailableError,
    UnsupportedError,
)
from swarmd.model.assignment import PayloadData
from swarmd.model.containers.container_options import options_of
from swarmd.model.containers.private_secrets import read_private_targets
from swarmd.model.containers.template_calls import has_secret_variables
from swarmd.model.ids import TaskID
from swarmd.model.spec import ContainerSpec, ServiceSpec
from swarmd.model.task import Task
from swarmd.ports import Engine, EngineInfo, MemoryFile, MemoryFiles
from swarmd.wire.container import ContainerHost, template_fields
from swarmd.wire.payload_files import PayloadFile, contents, payload_files

log = logging.getLogger(__name__)

#: Asks the leader for one secret or config: (task, "secret" or "config", id).
Fetch = Callable[[TaskID, str, str], Awaitable[PayloadData]]

ROOTLESS = (
    "the engine runs without root's rights and cannot read the secrets and other files that swarmd "
    "keeps for containers: run dockerd as root on this node, or keep such services off it by a constraint"
)
UNSEEN = (
    "the engine does not see the secrets and configs that swarmd keeps for containers in {}: run "
    "swarmd and dockerd on one host, neither in a container nor with a mount namespace of its own"
)


class TaskFiles:
    """The in-memory folders with the secrets and configs of this node's tasks."""

    def __init__(
        self, memory: MemoryFiles, fetch: Fetch, engine: Callable[[], EngineInfo | None]
    ) -> None:
        self._memory = memory
        self._fetch = fetch
        self._get_engine_info = engine

    async def bring(self, task: Task, spec: ServiceSpec, place: ContainerHost) -> str:
        """Fill the task's folder with its secrets and configs, and return its path.

        Raises UnavailableError if no manager can supply them now.  Any other SwarmError or OSError
        means that the task cannot get them.
        """
        uid, gid = container_root(self.get_engine_info())
        if not await self._memory.has(task.id):
            container = spec.task_template.container_spec or ContainerSpec()
            references = payload_files(container)
            payloads = [await self._fetch_payload(task, file) for file in references]
            fields = template_fields(task, spec, place)
            rendered = await self._memory.run(
                lambda: contents(references, payloads, fields, container.env)
            )
            files = [
                MemoryFile(
                    name=file.stored_as,
                    data=data,
                    uid=uid + file.uid,
                    gid=gid + file.gid,
                    mode=file.mode,
                )
                for file, data in zip(references, rendered, strict=True)
            ]
            await self._memory.write(task.id, files, uid=uid, gid=gid)
        return self._memory.path(task.id)

    def get_engine_info(self) -> EngineInfo:
        """Return the facts of the engine, which must have answered."""
        info = self._get_engine_info()
        assert info is not None, "the host's facts exist only once the engine has answered"
        return info

    async def assign_private_secrets(
        self, engine: Engine, task_id: TaskID, spec: ServiceSpec, container_id: str
    ) -> None:
        """Give the private secrets of a container that is about to start to its program's user.

        This may be repeated.  Raises SwarmError.
        """
        container = spec.task_template.container_spec or ContainerSpec()
        targets = read_private_targets(container.labels)
        if not targets:
            return
        program = await engine.inspect_program(container_id)
        passwd = await engine.read_text(container_id, "/etc/passwd")
        texts = [await engine.read_text(container_id, path) for path in list_script_paths(program)]
        scripts = [text for text in texts if text.startswith("#!")]
        owner = choose_owner(container, program, passwd, scripts)
        group_mode = stat.S_IRGRP if owner != ROOT and needs_group_access(container, program) else 0
        info = self._get_engine_info()
        assert info is not None, "a container exists only once the engine has answered"
        root_uid, _ = container_root(info)
        try:
            for file in payload_files(container):
                if file.kind == "secret" and file.target_name in targets and file.uid == ROOT:
                    await self._memory.set_owner(
                        task_id, file.stored_as, uid=root_uid + owner, mode=file.mode | group_mode
                    )
        except OSError as error:
            raise EngineError(
                500, f"cannot set the owner of the task's secrets: {error}"
            ) from error

    async def for_variables(self, task: Task, spec: ServiceSpec) -> dict[str, bytes]:
        """Read the secrets to fill into the task's variables or commands, by target name.

        The result is empty if the spec fills in none.  Raises SwarmError.
        """
        if not fills_in_secrets(spec):
            return {}
        try:
            return await read_secrets(self._memory, task.id, spec)
        except OSError as error:
            await self._memory.remove(task.id)  # the files will be fetched again
            raise EngineError(0, f"cannot read the task's secrets: {error}") from error

    async def hide_secrets(self, task_id: TaskID, spec: ServiceSpec, outcome: Outcome) -> Outcome:
        """Mask the task's secrets in the outcome, if its variables or commands contain any."""
        if not fills_in_secrets(spec):
            return outcome
        try:
            secrets = (await read_secrets(self._memory, task_id, spec)).values()
        except OSError:
            return mask_outcome(outcome, None)
        return await self._memory.run(lambda: mask_outcome(outcome, secrets))

    async def _fetch_payload(self, task: Task, file: PayloadFile) -> PayloadData:
        try:
            return await self._fetch(task.id, file.kind, file.id)
        except NotFoundError:
            raise PreconditionError(
                f"{file.kind} {file.name} was removed from the swarm: update the service to use "
                "one that exists"
            ) from None
        except (NotPermittedError, ConnectionError, TimeoutError) as error:
            # The session has ended, or the task is about to be unassigned.
            raise UnavailableError(str(error)) from error

    async def explained(self, task: Task, refusal: EngineError) -> EngineError:
        """Return a clearer error if the engine did not find the task's files, or else `refusal`."""
        folder = self._memory.path(task.id)
        if f"does not exist: {folder}" not in refusal.message:
            return refusal
        if not await self._memory.has(task.id):
            return EngineError(0, f"{folder} was removed")  # it will be fetched again
        return EngineError(refusal.status, UNSEEN.format(folder))

    async def sweep(self, is_needed: Callable[[TaskID], bool]) -> None:
        """Remove the folders that no task needs any more.  Raises OSError."""
        for folder in await self._memory.list():
            if not is_needed(TaskID(folder)):
                await self._memory.remove(folder)
                log.debug("removed a task's secrets and configs", extra={"task": folder})


async def read_secrets(memory: MemoryFiles, task_id: TaskID, spec: ServiceSpec) -> dict[str, bytes]:
    """Read a task's secrets from its folder, by target.  Raises OSError."""
    return {
        file.target_name: await memory.read(task_id, file.stored_as)
        for file in payload_files(spec.task_template.container_spec or ContainerSpec())
        if file.kind == "secret"
    }


def fills_in_secrets(spec: ServiceSpec) -> bool:
    """Return whether a node writes secrets into the variables or commands of the spec's containers."""
    return has_secret_variables(spec) or options_of(spec).command_secrets


def container_root(info: EngineInfo) -> tuple[int, int]:
    """Return the host uid and gid of a container's root user.

    An engine that remaps users has them in its root folder's name: `/var/lib/docker/100000.100000`.
    Raises UnsupportedError if the engine cannot read files owned by root.
    """
    option_names = {option.partition(",")[0] for option in info.security_options}
    if "name=rootless" in option_names:
        raise UnsupportedError(ROOTLESS)
    if "name=userns" not in option_names:
        return 0, 0
    match = re.search(r"/(\d+)\.(\d+)/?$", info.root_dir)
    if match is None:
        raise UnsupportedError(
            f"the engine remaps users, and its root folder {info.root_dir} does not show the "
            "mapping: run dockerd without --userns-remap on this node"
        )
    return int(match[1]), int(match[2])
