"""Decides which of a project's mounted paths become volumes.  `mounts` uploads the others.

A volume takes writes and may be large, but it keeps its services on one node.  So a path that can be
uploaded stays an upload where nothing shows that it is written, and where that tie would cost much.
"""

import copy
import posixpath
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from swarmd.compose import api, model
from swarmd.compose.containers import volume_name
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import (
    Folder,
    LocalFile,
    Look,
    Use,
    can_upload,
    find_covered,
    find_uses,
    name_data_directory,
    show_path,
)
from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import CANARY, MOVE_AFTER, STICKY, is_autoscaled, move_after
from swarmd.model.storage.folders import (
    FILE_SUFFIX,
    PLACEHOLDERS,
    STORE_SUFFIX,
    UNKNOWN_VERSION,
    is_database_directory,
    is_database_file,
    make_store_target,
)
from swarmd.model.storage.volumes import SHARED_HOME, home_slot
from swarmd.model.storage.writers import is_within

#: The first engine that can mount one file of a volume.
SUBPATH_ENGINE = 26


class FolderChooser:
    """`has_volume` takes a volume's full name, `is_file` and `is_private` a path of the client.

    A private file gets no new volume.  One that it has may hold the service's writes, and so stays.
    """

    def __init__(
        self,
        stack: str,
        swarm: Swarm,
        look: Look,
        has_volume: Callable[[str], bool],
        is_file: Callable[[str], bool],
        is_private: Callable[[str], bool] = lambda _path: False,
    ) -> None:
        self._stack = stack
        self._swarm = swarm
        self._look = look
        self._has_volume = has_volume
        self._is_file = is_file
        self._is_private = is_private

    def choose(self, loaded: Loaded) -> Iterator[Folder]:
        """The paths of the whole project that become volumes.  Raises ComposeError."""
        paths = find_uses(loaded)
        top = posixpath.normpath(loaded.folder)
        for path, uses in paths.items():
            if not is_within(path, top):
                continue
            volume = f"{self._stack}_{name_data_directory(top, path)}"
            is_written = any(not use.mount.get("read_only") for use in uses)
            is_file = self._is_file(path) or any(self._swarm.users(volume + FILE_SUFFIX))
            if is_written and not is_file and not self._has_volume(volume):
                is_file = self._swarm.has_volume(volume + FILE_SUFFIX)
            folder = Folder(
                path=path,
                shown=show_path(loaded, path),
                volume=volume + (FILE_SUFFIX if is_file else ""),
                file_name=posixpath.basename(path) if is_file else "",
                is_written=is_written,
                covered=find_covered(uses),
            )
            if self._is_volume(folder, paths):
                yield folder

    def _is_volume(self, folder: Folder, paths: Mapping[str, Sequence[Use]]) -> bool:
        uses = paths[folder.path]
        if folder.is_written and self._has_volume(folder.volume):
            return True
        try:
            files = self._look(folder.path) or ()
        except InvalidArgumentError:
            return self._needs_volume(folder, uses)
        if all(posixpath.basename(file.name) in PLACEHOLDERS for file in files):
            return folder.is_written or any(self._swarm.users(folder.volume + STORE_SUFFIX))
        if not can_upload(files, is_written=folder.is_written):
            return self._needs_volume(folder, uses)
        return folder.is_written and self._takes_writes(folder, files, paths)

    def _needs_volume(self, folder: Folder, uses: Sequence[Use]) -> bool:
        """For what cannot be uploaded.  If this is false, `mounts` refuses it."""
        is_deployed = any(self._swarm.users(folder.volume + STORE_SUFFIX))
        return is_deployed or not (
            self._is_private(folder.path) or self._explain_obstacle(folder, uses)
        )

    def _takes_writes(
        self, folder: Folder, files: Sequence[LocalFile], paths: Mapping[str, Sequence[Use]]
    ) -> bool:
        uses = paths[folder.path]
        obstacle = self._explain_obstacle(folder, uses)
        is_upload = any(map(self._is_upload, uses))
        if any(folder.overlaps(path) or _exposes(path, paths, folder.path) for path in paths):
            obstacle = obstacle or "it overlaps another mounted path: mount only the outer one"
        explicit = next((use for use in uses if use.mount.get("read_only") is False), None)
        if self._is_private(folder.path):
            if explicit and not (obstacle and is_upload):
                raise explicit.at.refusal(
                    f"{folder.shown} has the given variables, so it is a secret and cannot take "
                    "writes: write :ro. If the service must change it, let it copy the file first"
                )
            return False
        if explicit and obstacle and not is_upload:
            raise explicit.at.refusal(
                f"{folder.shown} cannot take writes, because {obstacle}. If it is only read, write :ro"
            )
        if obstacle or explicit or _has_database(files):
            return not obstacle
        if is_upload or self._are_apart(uses):
            return False
        if len({use.name for use in uses}) == 1 and self._is_bound_to_node(uses[0], paths):
            return True
        is_private_or_binary = not files[0].mode & 0o004 or b"\0" in files[0].data
        is_spread = any(_is_spread(use.service) for use in uses)
        return not is_spread and (not folder.file_name or is_private_or_binary)

    def _explain_obstacle(self, folder: Folder, uses: Sequence[Use]) -> str:
        """Why it cannot be a volume with the project's files; empty if it can."""
        for use in uses:
            if what := _explain_mobility(use.service):
                return f"{use.name} cannot stay with a volume: remove its {what}"
        if not self._swarm.takes_folders():
            return "a node has an older swarmd: upgrade all nodes"
        if folder.file_name:
            for key, node in self._swarm.nodes.items():
                version = node.get("Description", {}).get("Engine", {}).get("EngineVersion", "")
                if (major := version.partition(".")[0]).isdecimal() and int(major) < SUBPATH_ENGINE:
                    name = self._swarm.names({key})
                    return f"the engine of {name} is older than {SUBPATH_ENGINE}: mount its folder"
        return ""

    def _find_deployed(self, use: Use) -> api.ServiceSpec | None:
        return self._swarm.services.get(name_in(self._stack, use.name))

    def _is_upload(self, use: Use) -> bool:
        """Whether the service is deployed with an upload there, and so may run on any node."""
        spec = self._find_deployed(use)
        target = posixpath.normpath(use.mount.get("target", ""))
        container = spec["TaskTemplate"]["ContainerSpec"] if spec else {}
        payloads = container.get("Configs", []) + container.get("Secrets", [])
        return any(is_within(found.get("File", {}).get("Name", ""), target) for found in payloads)

    def _are_apart(self, uses: Sequence[Use]) -> bool:
        """Whether the services' homes or constraints may not allow one node for all."""
        homes = set[str]()
        constraints = set()
        for use in uses:
            labels = (self._find_deployed(use) or {}).get("Labels", {})
            homes |= self._swarm.homes(home_slot(labels, name_in(self._stack, use.name), 1)[0])
            placement = use.service.get("deploy", {}).get("placement", {})
            constraints.add(frozenset(placement.get("constraints", ())))
        return len(homes) > 1 or len(constraints - {frozenset()}) > 1

    def _is_bound_to_node(self, use: Use, paths: Collection[str]) -> bool:
        """Whether it is a single replica with other data."""
        return not _is_spread(use.service) and any(
            mount.get("type") == "volume" or (source in paths and not self._is_file(source))
            for mount in use.service["volumes"]
            for source in [posixpath.normpath(mount.get("source", ""))]
            if mount is not use.mount and not mount.get("read_only")
        )


def _exposes(outer: str, paths: Mapping[str, Sequence[Use]], inner: str) -> bool:
    return Folder(outer, covered=find_covered(paths[outer])).overlaps(inner)


def _has_database(files: Sequence[LocalFile]) -> bool:
    names = [posixpath.basename(file.name) for file in files]
    return is_database_directory(names) or any(is_database_file(f.name, f.data) for f in files)


def _is_spread(service: model.Service) -> bool:
    deploy = service.get("deploy", {})
    labels = deploy.get("labels", {})
    return deploy.get("replicas", 1) > 1 or is_autoscaled(labels) or bool(labels.get(CANARY))


def _explain_mobility(service: model.Service) -> str:
    """The key that keeps the service from having one home; empty if there is none."""
    deploy = service.get("deploy", {})
    labels = deploy.get("labels", {})
    configs = (deploy.get("update_config"), deploy.get("rollback_config"))
    starts_first = any(config and config.get("order") == "start-first" for config in configs)
    reasons = {
        "deploy.mode": deploy.get("mode", "replicated") != "replicated",
        f"label {STICKY}": labels.get(STICKY) == "no",
        f"label {MOVE_AFTER}": move_after(labels),
        f"label {SHARED_HOME}": labels.get(SHARED_HOME),
        "`per: slot`": any("per" in mount for mount in service["volumes"]),
        "order start-first": starts_first and deploy.get("replicas", 1) == 1,
    }
    return next((what for what, applies in reasons.items() if applies), "")


def mount_versions(
    loaded: Loaded, stack: str, versions: Mapping[str, str], uncopied: Collection[str]
) -> Loaded:
    """Mount the store beside each volume that has a version.

    Those volumes, and `uncopied`, get neither the files nor the owner that the image has there.
    """
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    for service in loaded.model["services"].values():
        for mount in list(service.get("volumes", ())):
            source = mount.get("source", "")
            volume = volume_name(stack, source, loaded.model["volumes"].get(source, {}))
            if versions.get(volume, "") not in ("", UNKNOWN_VERSION) or volume in uncopied:
                mount.setdefault("volume", {})["nocopy"] = True
            if versions.get(volume):
                store: model.Mount = {
                    "type": "volume",
                    "source": volume.removeprefix(f"{stack}_") + STORE_SUFFIX,
                    "target": make_store_target(volume, versions[volume]),
                    "read_only": True,
                    "volume": {"nocopy": True},
                }
                loaded.model["volumes"][store["source"]] = {}
                if store not in service["volumes"]:
                    service["volumes"].append(store)
    return loaded


def find_owner(loaded: Loaded, stack: str, folder: Folder) -> tuple[int, int]:
    """The numeric `user` of the first service that writes to the folder's volume, or else root."""
    for service in loaded.model["services"].values():
        written = (mount for mount in service.get("volumes", ()) if not mount.get("read_only"))
        user = re.fullmatch("([0-9]{1,9})(?::([0-9]{1,9})|:.+)?", str(service.get("user", "")))
        is_writer = any(f"{stack}_{mount.get('source')}" == folder.volume for mount in written)
        if is_writer and user and int(user[1]):
            return int(user[1]), int(user[2] or 0)
    return 0, 0
