"""Replaces the content of a host's folder or file by a copy that was staged beside it.

The copy is first written to a private directory, the *staging area*, and its entries are then
renamed into place.  The folder itself keeps its inode, because shells and containers may have it
open.  Other users may own the parent folders.  So each component of a path is opened relative to
its parent, and no symbolic link is followed.  That holds below the staging area too: root in a
container reaches the area if it lies inside a mount point, or if the container mounts a parent.
"""
# ruff: noqa: PTH104, PTH208 - a `Path` for each entry of a large folder would add to the downtime

import contextlib
import errno
import os
import shutil
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from swarmd.errors import ProgramError
from swarmd.linux.confinement import list_mounts
from swarmd.linux.storage.trees import sync_file_system

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_NEW_FILE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
_PRIVATE = 0o700
_PUBLIC = 0o755
_DATA = "_data"
#: This file beside the staged content says that the folder's former content has been set aside.
_CLEARED = "cleared"


@contextlib.contextmanager
def pin(path: Path, start: Path = Path("/")) -> Iterator[Path]:
    """Open the directory at `path` below `start`, and yield a path through its descriptor.

    That path keeps leading to the same directory, even if the directory is renamed or replaced.
    """
    descriptor = os.open(start, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for part in path.relative_to(path.anchor).parts:
            try:
                child = os.open(part, _DIRECTORY, dir_fd=descriptor)
            except OSError as error:
                if error.errno in (errno.ELOOP, errno.ENOTDIR):
                    raise ProgramError(f"{path} leads through a link or a file") from error
                raise OSError(error.errno, error.strerror, str(path)) from error
            os.close(descriptor)
            descriptor = child
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def locate_area(root: Path) -> Path:
    """Return the staging area: beside `root`, or inside a mount point, as renames cross no mount."""
    is_mounted = root in list_mounts(root.parent) or (root.is_dir() and root.is_mount())
    return (root if is_mounted else root.parent) / f".{root.name}.swarmd-incoming"


def _check_private(area: Path, displayed_path: Path) -> None:
    status = area.stat()
    if status.st_uid != os.geteuid() or status.st_mode & 0o077:
        raise ProgramError(
            f"other users can reach {displayed_path}: remove it, or use a Linux file system"
        )


def create(root: str, name: str) -> None:
    """See `VolumeFiles.create_staged`."""
    if mount_points := list_mounts(Path(root)):
        raise ProgramError(f"{mount_points[0]} is a mount inside {root}: unmount it first")
    area = locate_area(Path(root))
    with pin(area.parent) as parent:
        (parent / area.name).mkdir(_PRIVATE, exist_ok=True)
    with pin(area) as pinned:
        _check_private(pinned, area)
        (pinned / name).mkdir()
        if Path(root).is_dir():
            _check_renames(pinned, Path(root))


def create_for_folder(root: str, name: str) -> None:
    """See `VolumeFiles.stage_folder`."""
    for folder in reversed(Path(root).parents[:-1]):
        with pin(folder.parent) as parent, contextlib.suppress(FileExistsError):
            (parent / folder.name).mkdir()
            with pin(Path(folder.name), parent) as made:
                made.chmod(_PUBLIC)
    create(root, name)
    with open_staged(root, name) as place:
        Path(place, _DATA).mkdir()
    with open_staged_folder(root, name) as staged:
        try:
            with pin(Path(root)) as folder:
                status = folder.stat()
        except FileNotFoundError:
            Path(staged).chmod(_PUBLIC)
        else:
            os.chown(staged, status.st_uid, status.st_gid)
            Path(staged).chmod(stat.S_IMODE(status.st_mode))


def is_own_entry(root: Path, name: str) -> bool:
    """Return whether an entry of `root` is no part of its content.

    If `root` is a mount point, it holds the staging area and its own former contents.
    """
    is_ours = name == f".{root.name}.swarmd-incoming" or name.startswith(f".{root.name}-before-")
    return is_ours or name == "lost+found"


def switch(root: str, name: str, suffix: str) -> str:
    """See `VolumeFiles.switch_folder`."""
    target = Path(root)
    area = locate_area(target)
    old_content = area.with_name(("." if area.parent == target else "") + target.name + suffix)
    with pin(target.parent) as parent:
        (parent / target.name).mkdir(exist_ok=True)
    with (
        open_staged(root, name) as place,
        pin(Path(_DATA), Path(place)) as staged,
        pin(target) as folder,
        pin(old_content.parent) as old_parent,
    ):
        cleared = Path(place, _CLEARED)
        if not os.path.lexists(cleared):
            _set_aside(target, folder, old_content, old_parent)
            sync_file_system(int(folder.name), root)
            os.close(os.open(cleared, _NEW_FILE, 0o600))
            sync_file_system(int(folder.name), root)
        for entry in os.listdir(staged):
            if not is_own_entry(target, entry) or not os.path.lexists(folder / entry):
                os.rename(staged / entry, folder / entry)
        _copy_access(staged, folder)
        sync_file_system(int(folder.name), root)
        return str(old_content) if os.path.lexists(old_parent / old_content.name) else ""


def _set_aside(target: Path, folder: Path, old_content: Path, old_parent: Path) -> None:
    """Move the entries of the pinned `folder` into a private directory, if it has any."""
    names = [name for name in os.listdir(folder) if not is_own_entry(target, name)]
    if not names:
        return
    (old_parent / old_content.name).mkdir(_PRIVATE, exist_ok=True)
    with pin(Path(old_content.name), old_parent) as old_folder:
        _check_private(old_folder, old_content)
        for name in names:
            if os.path.lexists(old_folder / name):
                raise ProgramError(f"{old_content} has {name} already: move that away")
            os.rename(folder / name, old_folder / name)


def _check_renames(area: Path, root: Path) -> None:
    """Check that files can be renamed into `root`, which a project quota forbids."""
    probe = area / ".swarmd-probe"
    probe.mkdir()
    with pin(root) as folder:
        try:
            probe.rename(folder / probe.name).rmdir()
        except OSError as error:
            raise ProgramError(
                f"nothing can be moved into {root} ({error.strerror}): make it writable, or lift its quota"
            ) from error


@contextlib.contextmanager
def open_staged(root: str, name: str) -> Iterator[str]:
    """See `VolumeFiles.open_staged`."""
    area = locate_area(Path(root))
    with pin(area) as pinned, pin(Path(name), pinned) as staged:
        _check_private(pinned, area)
        yield str(staged)


@contextlib.contextmanager
def open_staged_folder(root: str, name: str) -> Iterator[str]:
    """See `VolumeFiles.open_staged_folder`."""
    with open_staged(root, name) as place, pin(Path(_DATA), Path(place)) as staged:
        yield str(staged)


def discard(root: str) -> None:
    """See `VolumeFiles.discard_staged`."""
    area = locate_area(Path(root))
    with contextlib.suppress(FileNotFoundError), pin(area.parent) as parent:
        with pin(Path(area.name), parent) as pinned:
            _check_private(pinned, area)
            for staged in pinned.iterdir():
                try:
                    staged.unlink()
                except IsADirectoryError:
                    shutil.rmtree(staged)
        (parent / area.name).rmdir()


def install(root: str, name: str, path: str, suffix: str, file_name: str) -> str:
    """See `VolumeFiles.install_staged`."""
    area = locate_area(Path(root))
    target = Path(path)
    old_content = area.with_name(".".join(target.relative_to(Path(root).parent).parts) + suffix)
    with open_staged(root, name) as staged, pin(old_content.parent) as old_parent:
        if file_name:
            _replace_file(target, Path(staged, file_name), old_parent / old_content.name)
        else:
            _replace_entries(target, Path(staged), old_content, area)
        # `old_parent` is /proc/self/fd/N, so its name is an open descriptor.
        sync_file_system(int(old_parent.name), path)
        return str(old_content) if os.path.lexists(old_parent / old_content.name) else ""


def _replace_file(target: Path, staged: Path, old_content: Path) -> None:
    # The engine would follow a link when it mounts the file.
    if staged.is_symlink() or not staged.is_file():
        raise ProgramError(f"the swarm has no regular file for {target}")
    with pin(target.parent) as parent:
        file = parent / target.name
        renames = [(staged, file)]
        if os.path.lexists(file):
            renames.insert(0, (file, old_content))
        _rename_all(renames)


def _replace_entries(target: Path, staged: Path, old_content: Path, area: Path) -> None:
    with pin(target.parent) as parent:
        (parent / target.name).mkdir(exist_ok=True)
    with pin(target) as folder, contextlib.ExitStack() as stack:
        renames = []
        old_names = set(os.listdir(folder))
        if area.parent == target:
            old_names.discard(area.name)
        if old_names:
            old_parent = stack.enter_context(pin(old_content.parent))
            (old_parent / old_content.name).mkdir(_PRIVATE)
            old_folder = stack.enter_context(pin(old_content))
            _check_private(old_folder, old_content)
            if old_content.parent == target.parent:
                _copy_access(folder, old_folder)
            renames = _list_renames(old_names, folder, old_folder)
        _rename_all(renames + _list_renames(os.listdir(staged), staged, folder))
        _copy_access(staged, folder)


def _list_renames(names: Iterable[str], source: Path, target: Path) -> list[tuple[str, str]]:
    return [(f"{source}/{name}", f"{target}/{name}") for name in names]


def _rename_all(renames: Sequence[tuple[Path | str, Path | str]]) -> None:
    """Rename all entries or none, because a database would initialize an emptied folder anew."""
    with contextlib.ExitStack() as undo:
        for old, new in renames:
            os.rename(old, new)
            undo.callback(os.rename, new, old)
        undo.pop_all()


def _copy_access(source: Path, target: Path) -> None:
    status = source.stat()
    os.chown(target, status.st_uid, status.st_gid)
    shutil.copystat(source, target)
