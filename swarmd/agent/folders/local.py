"""Finds the volumes of a project's folder on this node, and decides which version they get.

A *folder* is a directory of a Compose project that services mount, and `swarmd up` uploads each
state of it as a *version*.  A folder has two volumes: one that tasks mount, and the *store*, which
keeps the versions.  The module `store` merges a version into the first volume.
"""

import asyncio
import functools
import logging
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from swarmd.agent.folders.downloads import Downloads
from swarmd.agent.folders.store import (
    apply_version,
    has_version,
    inspect_paths,
    make_empty_directory,
    read_state,
)
from swarmd.agent.local import Local
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.folders import (
    DATA_DIRECTORY,
    STORE_SUFFIX,
    UNKNOWN_VERSION,
    find_versions,
)
from swarmd.model.storage.merge import Entries, FolderQuery, FolderState
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.task import TaskState
from swarmd.ports import Engine
from swarmd.ports.trees import Tree
from swarmd.ports.volumes import VolumeFiles

log = logging.getLogger(__name__)

_POLL_INTERVAL_S = 2.0


def list_folder_versions(spec: ServiceSpec) -> dict[str, str]:
    """Return the version of each folder's volume that a task of the spec starts with."""
    container = spec.task_template.container_spec
    mounts = container.mounts if container else ()
    versions = find_versions(
        [(mount.source, mount.target) for mount in mounts if mount.type == "volume"]
    )
    # An empty version stands for the state before the first version.  Only a project's own services
    # may return a volume to that state.
    project_prefix = f"{spec.labels.get(NAMESPACE_LABEL, '')}_{DATA_DIRECTORY}"
    return {
        name: version
        for name, version in versions.items()
        if version or (SHARED_HOME in spec.labels and name.startswith(project_prefix))
    }


def _choose_version(tasks: Sequence[Local], name: str, applied: str) -> str | None:
    """Return the version of the files that the volume `name` should have.

    `applied` is the version that the volume has now.  Tasks of another version may still be
    running, as during a start-first update.  If all tasks of `applied` have failed or were stopped,
    the volume returns to that other version.  Returns None if no task of another version is
    running.
    """
    states = [(list_folder_versions(local.spec).get(name), local.state) for local in tasks]
    running_versions = {version for version, state in states if state is TaskState.RUNNING}
    other_versions = running_versions - {None, applied}
    if not other_versions:
        return None
    applied_states = {state for version, state in states if version == applied}
    good_states = {TaskState.STARTING, TaskState.RUNNING, TaskState.COMPLETE}
    has_applied_failed = bool(applied_states) and applied_states.isdisjoint(good_states)
    if has_applied_failed and len(other_versions) == 1:
        return other_versions.pop()
    return applied


async def find_paths(engine: Engine, name: str) -> dict[str, str]:
    """Return the paths of a folder's volume and its store, by name, if they exist."""
    paths = {}
    for volume_name in (name, name + STORE_SUFFIX):
        volume = await engine.inspect_volume(volume_name)
        if volume and volume.driver == "local" and not volume.options:
            paths[volume_name] = volume.path
    return paths


class LocalFolders:
    """Applies versions of project folders to local volumes.  Every method raises SwarmError."""

    def __init__(
        self, engine: Engine, files: VolumeFiles, downloads: Downloads | None = None
    ) -> None:
        self._engine = engine
        self._files = files
        self._downloads = downloads
        #: volume → the version applied last, while tasks of another version may still run
        self._applied: dict[str, str] = {}
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)
        self._wakeup = Bell()

    async def apply(self, versions: Mapping[str, str]) -> None:
        """Give each volume its version of the project's files."""
        for name, version in versions.items():
            async with self._locks[name]:
                self._applied[name] = version
                self._wakeup.ring()
                await self._merge(name, version)

    async def prepare_hidden(self, stores: Sequence[str]) -> None:
        """Make the empty directory that a task mounts in place of each of these stores."""
        for name in stores:
            if store := await self._engine.inspect_volume(name):
                try:
                    await self._files.edit([store.path], make_empty_directory)
                except OSError as error:
                    raise PreconditionError(
                        f"cannot write to volume {name} ({error}): check the engine's disk"
                    ) from error

    async def run(self, list_tasks: Callable[[], Sequence[Local]]) -> None:
        """Roll back a failed version's files where old tasks still run, as with start-first."""
        while True:
            await self._wakeup.wait(_POLL_INTERVAL_S if self._applied else None)
            for name in list(self._applied):
                async with self._locks[name]:
                    version = _choose_version(list_tasks(), name, self._applied[name])
                    await self._reconcile(name, version)

    async def _reconcile(self, name: str, version: str | None) -> None:
        """Switch the volume to `version`, or stop tracking it if that is None."""
        if version is None:
            del self._applied[name]
        elif version != self._applied[name]:
            self._applied[name] = version
            try:
                await self._merge(name, version)
            except SwarmError as error:
                extra = {"volume": name, "reason": str(error)}
                log.warning("the former files return only with the next task", extra=extra)

    async def _merge(self, name: str, version: str) -> None:
        """Merge a version into the volume, downloading it first if necessary."""
        paths = list((await find_paths(self._engine, name)).values())
        if len(paths) < 2:  # the volume or its store is missing, or is not a plain local one
            if version:
                raise PreconditionError(
                    f"volume {name} has a driver or options here, and gets no files of the "
                    "project: mount it by its name"
                )
            return
        _, store_path = paths
        download_problem = ""
        try:
            download_problem = await self._download(name, version, store_path)
            warning = await self._files.edit(paths, functools.partial(apply_version, version))
        except PreconditionError as error:
            raise PreconditionError(
                f"cannot update volume {name}: {error}{download_problem}"
            ) from error
        except (OSError, ValueError) as error:
            raise PreconditionError(
                f"cannot update volume {name} ({error}): check the engine's disk, and run `swarmd up`"
            ) from error
        if warning:
            extra = {"volume": name, "version": version, "reason": warning + download_problem}
            log.warning("a volume lacks some of its project's files", extra=extra)

    async def _download(self, name: str, version: str, store_path: str) -> str:
        """Restore the version from the backups if the store lacks it.

        Returns a sentence to append to an error message if that fails, and "" otherwise.
        """
        if self._downloads is None or version in ("", UNKNOWN_VERSION):
            return ""
        if await self._files.edit([store_path], functools.partial(has_version, version)):
            return ""
        reason = await self._downloads.fetch(name, version)
        return f". It could not be restored from the backups: {reason}" if reason else ""

    async def inspect(self, name: str, query: FolderQuery) -> FolderState | Entries:
        """Return a folder's state or entries, from which a client plans the next version."""
        paths = await find_paths(self._engine, name)

        def answer(*opened: Tree) -> FolderState | Entries:
            trees = dict(zip(paths, opened, strict=True))
            if not query.paths:
                return read_state(trees.get(name), trees.get(name + STORE_SUFFIX))
            if name not in trees:
                return {}
            return inspect_paths(trees[name], query.paths, is_read_only=query.is_read_only)

        try:
            return await self._files.edit(list(paths.values()), answer)
        except (OSError, PreconditionError) as error:
            raise PreconditionError(f"cannot read volume {name}: {error}") from error
