"""Tells `layout` what the client and the swarm have at a single path, regardless of other paths.

The *client* is the machine that runs `swarmd up`.  The parameter `tree` is one path that services
mount, and `tree.uses` are those mounts.  `root` is the outermost mounted folder around it.  An
*upload* is a read-only copy of a path, made of configs and secrets.  A *part* is a path that is
mounted as a subpath of the volume of `root`.  `tree.is_payload` means that the path is the `file`
of a secret or config.
"""

import functools
import posixpath
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from swarmd.compose import model
from swarmd.compose.load import Loaded
from swarmd.compose.payloads import SECTIONS
from swarmd.compose.project._ties import Obstacle, Ties
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.deployed_mounts import DeployedMounts
from swarmd.compose.project.mounts import (
    FOR_DATA,
    LocalFile,
    Look,
    Use,
    can_upload,
    explain_no_upload,
    find_uses,
    list_ancestors,
    name_folder_volume,
    show_path,
)
from swarmd.compose.project.trees import Tree
from swarmd.errors import InvalidArgumentError
from swarmd.model.storage.folders import (
    FILE_SUFFIX,
    PLACEHOLDERS,
    STORE_SUFFIX,
    is_database_directory,
    is_database_file,
)
from swarmd.model.storage.writers import is_within

_ON_A_NODE = (
    "To use the files where they are, or a copy on another node, write the absolute path that they "
    "have on that node, and add --node NODE"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """What the client's machine has.  Each function takes absolute paths."""

    #: Reads the files at or below a path. Returns None if the path does not exist.
    look: Look
    is_file: Callable[[str], bool]
    #: Whether a file is private, which means that it holds variables that must be kept in a secret.
    #: Such a file gets no new volume.  It keeps an existing volume, which may hold the service's
    #: writes.
    is_private: Callable[[str], bool] = lambda _path: False
    #: Takes a folder and a path in it.  Returns whether a symbolic link leads out of the folder.
    leads_out: Callable[[str, str], bool] = lambda _folder, _path: False
    #: The path that the symbolic links in a path lead to.
    resolve: Callable[[str], str] = lambda path: path


class PathFacts:
    """Answers questions about single paths.  It reads the disk and the swarm only when it must."""

    def __init__(
        self,
        loaded: Loaded,
        stack: str,
        swarm: Swarm,
        disk: Disk,
        has_volume: Callable[[str], bool],
    ) -> None:
        self.ties = Ties(stack, swarm)
        self._deployed = DeployedMounts(stack, swarm)
        self._loaded = loaded
        self._stack = stack
        self._swarm = swarm
        self._disk = disk
        self._has_volume = functools.cache(has_volume)
        self._mounted = find_uses(loaded)
        #: Maps a path to the paths at or below it that a service of a disabled profile writes to.
        self._left_out_writes: dict[str, list[str]] = {}
        for written in loaded.left_out_writes:
            for path in (written, *list_ancestors(written)):
                self._left_out_writes.setdefault(path, []).append(written)
        self._look = functools.cache(self._look_or_error)
        self._list_data_mounts = functools.cache(self._find_data_mounts)
        #: Returns whether a path is a single file, on the client or else in the swarm.
        self.is_file = functools.cache(self._is_single_file)
        #: Returns why a path cannot be a volume with the project's files, or None if it can.
        self.explain_no_volume = functools.cache(self._find_obstacle)

    def is_inside(self, tree: Tree) -> bool:
        """Return whether a path lies in the project's folder."""
        return is_within(tree.path, posixpath.normpath(self._loaded.folder))

    def is_private(self, tree: Tree) -> bool:
        """Return whether the path is a file with variables that must be kept in a secret."""
        return self._disk.is_private(tree.path)

    def leads_out(self, root: Tree, tree: Tree) -> bool:
        """Return whether a symbolic link in the path of `tree` leads out of the folder `root`."""
        return tree.path != root.path and self._disk.leads_out(root.path, tree.path)

    def resolve(self, tree: Tree) -> str:
        """Return the path with its symbolic links resolved."""
        return self._disk.resolve(tree.path)

    def find_writing_profile(self, tree: Tree) -> str:
        """Return a disabled profile with a service that writes at or below a path, or ""."""
        written = filter(tree.shows, self._left_out_writes.get(tree.path, ()))
        return self._loaded.left_out_writes.get(next(written, ""), "")

    def _is_single_file(self, tree: Tree) -> bool:
        if not tree.uses:
            return False
        if self._disk.is_file(tree.path):
            return True
        if tree.is_payload:
            return self.is_upload(tree)
        volume = self._name_volume_as_folder(tree)
        if any(self._swarm.users(volume + FILE_SUFFIX)):
            return True
        may_be_file = tree.is_written and not self._has_volume(volume)
        return may_be_file and self._swarm.has_volume(volume + FILE_SUFFIX)

    def _look_or_error(self, path: str) -> Sequence[LocalFile] | InvalidArgumentError | None:
        try:
            return self._disk.look(path)
        except InvalidArgumentError as error:
            return error

    def _read(self, tree: Tree) -> Sequence[LocalFile]:
        files = self._look(tree.path)
        if files is None or isinstance(files, InvalidArgumentError):
            return ()
        return files

    def is_missing(self, tree: Tree) -> bool:
        """Return whether the path does not exist on the client."""
        if tree.is_payload:
            return not self._disk.is_file(tree.path)
        return self._look(tree.path) is None

    def has_content(self, tree: Tree) -> bool:
        """Return whether the client has files at the path, other than `PLACEHOLDERS`."""
        if tree.is_payload:
            return self._disk.is_file(tree.path)
        if isinstance(self._look(tree.path), InvalidArgumentError):
            return True  # something is there, although it cannot be read for an upload
        return any(posixpath.basename(file.name) not in PLACEHOLDERS for file in self._read(tree))

    def can_upload(self, tree: Tree) -> bool:
        """Whether configs and secrets can stand for a mounted path."""
        is_readable = not isinstance(self._look(tree.path), InvalidArgumentError)
        return is_readable and can_upload(self._read(tree), is_written=tree.is_written)

    def can_upload_read_only(self, tree: Tree) -> bool:
        """Return whether the path has files, and could be uploaded if no service wrote to it."""
        if tree.is_payload:
            return self.has_content(tree)
        is_readable = not isinstance(self._look(tree.path), InvalidArgumentError)
        fits = is_readable and can_upload(self._read(tree), is_written=False)
        return fits and self.has_content(tree)

    def has_database(self, tree: Tree) -> bool:
        """Return whether a path holds a database.  The path must be small enough for an upload."""
        files = self._read(tree)
        names = [posixpath.basename(file.name) for file in files]
        return is_database_directory(names) or any(is_database_file(f.name, f.data) for f in files)

    def is_public_text(self, tree: Tree) -> bool:
        """Return whether a path with content is a single, world-readable text file."""
        file = self._read(tree)[0]
        is_world_readable = bool(file.mode & 0o004)
        return self.is_file(tree) and is_world_readable and b"\0" not in file.data

    def _name_volume_as_folder(self, tree: Tree) -> str:
        return f"{self._stack}_{name_folder_volume(tree.name)}"

    def locate(self, tree: Tree, root: Tree) -> tuple[str, str]:
        """Return the full name of the volume for `root`, and the subpath of `tree` in it."""
        if self.is_file(root):
            return self._name_volume_as_folder(root) + FILE_SUFFIX, posixpath.basename(root.path)
        subpath = "" if tree.path == root.path else posixpath.relpath(tree.path, root.path)
        return self._name_volume_as_folder(root), subpath

    def _name_own_volume(self, tree: Tree) -> str:
        """Return the full name of the volume for a path, whether that is a folder or a file."""
        volume, _ = self.locate(tree, tree)
        return volume

    def has_folder_volume(self, tree: Tree) -> bool:
        """Whether a service or a node that answers has the volume for a folder at this path."""
        return self._swarm.has_volume(self._name_volume_as_folder(tree))

    def has_own_volume(self, tree: Tree) -> bool:
        """Return whether a path has a volume of its own.

        If a file was missing at an earlier deployment, it was taken for a folder and got a folder's
        volume.  That volume does not count for the file.
        """
        if tree.is_payload or (self.is_file(tree) and not self.is_inside(tree)):
            return False
        return self._has_volume(self._name_own_volume(tree))

    def is_deployed(self, tree: Tree) -> bool:
        """Return whether a deployed service has anything at one of the path's targets."""
        return any(map(self._deployed.find_mount, tree.uses)) or self.is_upload(tree)

    def is_deployed_volume(self, tree: Tree) -> bool:
        """Return whether a deployed service has the path's own volume at one of its targets."""
        mounts = filter(None, map(self._deployed.find_mount, tree.uses))
        return any(mount.get("Source") == self._name_own_volume(tree) for mount in mounts)

    def find_former_subpath(self, tree: Tree, root: Tree) -> tuple[Use, str] | None:
        """Return a mount at whose target a deployed service writes to another part of the volume.

        The second value is the subpath that the service writes to, or "" for the whole volume.
        """
        volume, subpath = self.locate(tree, root)
        for use in tree.uses:
            mount = self._deployed.find_mount(use)
            if mount and mount.get("Source") == volume and not mount.get("ReadOnly"):
                former = mount.get("VolumeOptions", {}).get("Subpath", "")
                if former != subpath:
                    return use, former
        return None

    def is_upload(self, tree: Tree) -> bool:
        """Whether a service is deployed with a copy of the path, and so may run on any node."""
        return any(self._deployed.has_copy(use, is_payload=tree.is_payload) for use in tree.uses)

    def is_deployed_part(self, tree: Tree, root: Tree) -> bool:
        """Whether a deployed service mounts the path as a subpath of the volume of `root`."""
        # A secret or config may be a copy although a service mounts the same file as a part.  So
        # only the mounts at the secret's or config's own targets count.
        if tree.is_payload:
            mounts = filter(None, map(self._deployed.find_mount, tree.uses))
            return any(mount.get("Source") == self._name_own_volume(root) for mount in mounts)
        subpath = posixpath.relpath(tree.path, root.path)
        is_part = self._deployed.has_part(self._name_volume_as_folder(root), subpath)
        return is_part and not (self.is_file(tree) and self.is_upload(tree))

    def _find_obstacle(self, tree: Tree) -> Obstacle | None:
        obstacle = self.ties.explain_mobility(tree.uses)
        if obstacle or not self.is_file(tree):
            return obstacle
        return self.ties.explain_no_subpath("mount its folder")

    def explain_no_part(self, tree: Tree) -> Obstacle | None:
        """Return why a path's services cannot mount it as a subpath, or None if they can."""
        if tree.is_payload and (use := next(filter(self._has_template, tree.uses), None)):
            return Obstacle(f"a template of {use.name} may need it", "remove that")
        return self.ties.explain_mobility(tree.uses) or self.ties.explain_no_subpath("upgrade it")

    def _has_template(self, use: Use) -> bool:
        return any(
            self._loaded.model[section].get(reference.get("source", ""), {}).get("template_driver")
            for section in SECTIONS.values()
            for reference in use.service.get(section, ())
        )

    def can_be_volume(self, tree: Tree) -> bool:
        """Return whether a volume may stand for a path.

        Other programs may use a folder outside the project, so it gets a new volume only if it is
        empty.
        """
        return self.is_inside(tree) or self.has_own_volume(tree) or not self.has_content(tree)

    def needs_volume(self, tree: Tree) -> bool:
        """Return whether a path cannot be uploaded, and so becomes a volume or is one already."""
        if not self.is_inside(tree) or (self.has_content(tree) and self.can_upload(tree)):
            return False
        # The store is a second volume beside the path's, which holds the files sent by clients.
        if any(self._swarm.users(self._name_own_volume(tree) + STORE_SUFFIX)):
            return True
        return self.has_content(tree) and not (
            self.is_private(tree) or self.explain_no_volume(tree)
        )

    def has_other_data(self, tree: Tree) -> bool:
        """Return whether a path has only one service, which another mount ties to a node anyway."""
        first, *others = tree.uses
        is_alone = all(use.name == first.name for use in others)
        return is_alone and any(m is not first.mount for m in self._list_data_mounts(first.name))

    def _find_data_mounts(self, service: str) -> list[model.Mount]:
        """Return a service's writable mounts of volumes, and of folders of the client."""
        data_mounts = []
        for mount in self._loaded.model["services"][service]["volumes"]:
            if mount.get("read_only"):
                continue
            source = posixpath.normpath(mount.get("source", ""))
            is_volume = mount.get("type") == "volume"
            if is_volume or (source in self._mounted and not self._disk.is_file(source)):
                data_mounts.append(mount)
        return data_mounts

    def check_present(self, tree: Tree, volume: str) -> None:
        """Honour `create_host_path: false`.  Raises ComposeError if the path is missing.

        A path that the client lacks still counts as present if the swarm has its volume, or if a
        deployed service has a mount at its target.
        """
        for use in tree.uses:
            if use.mount.get("bind", {}).get("create_host_path") is not False:
                continue
            is_in_swarm = self._deployed.find_mount(use) or (volume and self._has_volume(volume))
            if not is_in_swarm and self.is_missing(tree):
                raise use.at.refusal(
                    f"{show_path(self._loaded, tree.path)} does not exist, and create_host_path is "
                    "false: create it, or correct the path"
                )

    def read_upload(self, tree: Tree) -> Sequence[LocalFile]:
        """Return the files to upload.  Raises ComposeError if no upload can stand for the path."""
        shown = show_path(self._loaded, tree.path)
        writer = next((use for use in tree.uses if not use.mount.get("read_only")), None)
        at = (writer or tree.uses[0]).at
        files = self._look(tree.path)
        if isinstance(files, InvalidArgumentError):
            raise at.refusal(f"{shown} {files}{self._advise_on_data(tree)}") from files
        if files and self.has_content(tree):
            if refusal := explain_no_upload(shown, files, is_written=tree.is_written):
                raise at.refusal(refusal if self.is_inside(tree) else f"{refusal}. {_ON_A_NODE}")
            return files
        if not self.is_inside(tree):
            raise at.refusal(
                f"{shown} is outside the project, and has no files to upload: mount a named "
                "volume, or write the absolute path that it has on the node"
            )
        return ()

    def _advise_on_data(self, tree: Tree) -> str:
        """Return the sentences that follow the refusal of a path whose files cannot be read."""
        if not self.is_inside(tree):
            # Other programs may use a path outside the project, so do not advise moving it away.
            if tree.is_written:
                return f". {_ON_A_NODE}. {FOR_DATA} to start empty"
            return f". {_ON_A_NODE}"
        if not tree.is_written:
            return ""
        command = f"swarmd volume import SERVICE {shlex.quote(show_path(self._loaded, tree.path))}"
        return (
            f". {FOR_DATA}, or move the folder away to start empty. To bring a folder's data along, "
            f"run `{command}` first"
        )
