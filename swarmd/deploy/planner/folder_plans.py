"""Holds the plan for one mounted folder, and builds the messages about it.

A *folder* is a path of the project that becomes a volume.  A *version* is one uploaded state of its
files, and is kept in a second volume, the folder's *store*.  A *part* is a path inside the folder
that has a mount of its own.  An *upload* is the alternative to a volume: a small read-only mount
whose files travel as configs or secrets, and which ties no service to a node.
"""

import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from swarmd.compose import api
from swarmd.compose.notes import Remark
from swarmd.compose.project.data import Group
from swarmd.compose.project.mounts import BIND_KEY, Folder, Part, has_extension
from swarmd.compose.project.versions import Scan, Update, select_within
from swarmd.errors import PreconditionError
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
from swarmd.model.storage.folders import REPLACED, STORE_SUFFIX, make_store_target
from swarmd.model.storage.merge import FolderState, is_directory
from swarmd.ports.trees import ROOT

_MAX_NAMED_PATHS = 10
#: Fewer of the sent files are named, because sending is routine and loses nothing.
_MAX_NAMED_SENT = 3
#: The usual names of folders that people or programs on the host fill or read.
_FOR_EXCHANGE = re.compile(
    r"/(consume|import|export|inbox|outbox|incoming|ingest|watch|scan|download|backup|dump)s?$",
    re.IGNORECASE,
)


@dataclass(kw_only=True, slots=True)
class FolderPlan:
    """The plan for one folder: its files on this machine, and the state of its volume."""

    folder: Folder
    scan: Scan
    #: whether the folder's volume does not exist yet
    is_new: bool
    #: see `scan_folder`
    owner: tuple[int, int] | None = None
    node_id: str = ""
    state: FolderState = field(default_factory=FolderState)
    update: Update = field(default_factory=Update)
    #: the version that the specs name; empty for a folder without files
    version: str = ""
    #: whether the folder is imported as a whole before its first version
    is_seeded: bool = False
    #: the reason why no files can be sent, or "" if they can
    obstacle: str = ""
    #: for a new folder: the volume that a deployed service writes to in its place
    former_volume: str = ""
    parts: Sequence[Part] = ()
    #: the parts that an existing volume is known to lack
    absent: Collection[str] = ()
    #: the parts that deployed services mount
    deployed_parts: Collection[str] = ()

    @property
    def needs_sending(self) -> bool:
        """Whether the folder's store lacks the new version, and nothing prevents sending it."""
        return (
            bool(self.update.version and not self.obstacle)
            and self.version not in self.state.stored
        )

    def join(self, paths: Collection[str], most: int = _MAX_NAMED_PATHS) -> str:
        """List paths of the folder for a message, such as "./data/a, ./data/b and 3 more"."""
        folder = self.folder
        unnamed_count = len(paths) - most
        shown = (
            folder.shown if folder.file_name or name == ROOT else f"{folder.shown}/{name}"
            for name in sorted(paths)[:most]
        )
        return ", ".join(shown) + (f" and {unnamed_count:,} more" if unnamed_count > 0 else "")

    def make_flag(self, flag: str, paths: Collection[str]) -> str:
        """Format the flag once for each path, or with a placeholder if there are many."""
        if len(paths) > _MAX_NAMED_PATHS:
            return f"{flag} PATH"
        return " ".join(f"{flag} {shlex.quote(self.join([name]))}" for name in sorted(paths))


def _describe_replacement(item: FolderPlan) -> str:
    return (
        f"{item.folder.shown} takes the place of volume {item.former_volume}, and gets nothing that "
        "the application wrote there. To go on with that data, write the mount as it was"
    )


def check_not_stale(item: FolderPlan) -> None:
    """Refuse to start a renamed folder's volume from the database in the project's folder.

    Under Compose, that database would be current.  Here the service has written to its former
    volume since, so the project's copy may be old.
    """
    if item.former_volume and item.scan.databases:
        flag = item.make_flag("--overwrite-files", [ROOT])
        raise PreconditionError(
            one_line(
                f"nothing was deployed: {_describe_replacement(item)}. To start from the project's "
                f"copy of the database, which may be older, add `{flag}`"
            )
        )


def check_complete(item: FolderPlan) -> None:
    """Refuse a new volume if some of its files cannot be sent."""
    for name, reason in sorted(item.scan.problems.items()):
        advice = "correct that, or copy it into the image instead"
        if item.folder.is_written and not item.folder.file_name:
            command = f"swarmd volume import SERVICE {shlex.quote(item.folder.shown)}"
            advice = f"to bring the folder's data along, run `{command}` first"
        raise PreconditionError(f"{item.join([name])} cannot be sent ({reason}): {advice}")


def describe_lacking(item: FolderPlan, parts: Collection[str]) -> str:
    """Return the refusal of parts that hold a database, or files that cannot be sent."""
    return one_line(
        f"volume {item.folder.volume} lacks {item.join(parts)}, which is a database or cannot be "
        "read, and so is not sent: mount a named volume in its place, and fill that with `swarmd "
        "volume import`"
    )


def describe_volume(item: FolderPlan, *, is_uncopied: bool = False) -> str:
    """Return the plan's line on the folder.  `is_uncopied` says that its mounts have NoCopy."""
    folder = item.folder
    has_changes = any(describe_changes(item))
    if not folder.is_written:
        line = f"{folder.shown} cannot be an upload: it is volume {folder.volume}, and is read-only"
        return Remark(line, f"{folder.shown} is read-only" if has_changes else "")
    label = "takes writes" if folder.file_name else "is a data directory"
    line = f"{folder.shown} {label}: it is volume {folder.volume}"
    if not item.is_new:
        return Remark(line, f"{folder.shown} {label}" if has_changes else "")
    if item.scan.databases:
        initial_content = ", and starts as a copy"
    elif item.scan.has_files:
        initial_content = ""
    elif is_uncopied or item.scan.entries.keys() - {ROOT}:
        initial_content = ", and is new and empty"
    else:
        # The engine fills an empty volume from the image.
        initial_content = ", and starts with the image's files, if any"
        if not has_changes:
            brief = "new data directory, which starts with the image's files, if any"
            return Remark(line + initial_content, brief, folder.shown)
    return Remark(line + initial_content, f"{folder.shown} {label}{initial_content}")


def advise_read_only(
    items: Sequence[FolderPlan],
    uploadable: Collection[str],
    specs: Iterable[api.ServiceSpec],
    groups: Sequence[Group],
) -> Iterator[str]:
    """Yield a line that advises `:ro` for the new volumes that would then become uploads.

    A volume is named only if a service that mounts it has no other data, and so would no longer be
    tied to a node.
    """
    candidates = {
        item.folder.volume: item.folder.shown
        for item in items
        if item.is_new and item.folder.volume in uploadable and not item.scan.databases
    }
    other_data = {name for group in groups for name in group.data} - candidates.keys()
    freeing_volumes: set[str] = set()
    for spec in specs:
        mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        sources = {mount.get("Source", "") for mount in mounts}
        if sources.isdisjoint(other_data):
            freeing_volumes |= sources
    if paths := [path for volume, path in candidates.items() if volume in freeing_volumes]:
        yield f"if a path is only read, add :ro, and it ties no service to a node: {', '.join(paths)}"


def describe_parts(item: FolderPlan) -> Iterator[str]:
    """Yield the plan's lines on the paths that share the folder's volume."""
    if item.parts:
        line = f"{item.folder.shown} shares its volume with {item.join([p.subpath for p in item.parts])}"
        yield line if item.is_new else Remark(line)
    generated = {part.subpath for part in item.parts if part.is_generated}
    awaited_paths = generated if item.is_new else generated & set(item.absent)
    if awaited_paths:
        yield (
            f"a service that starts earlier has to create {item.join(awaited_paths)}, which this machine "
            "lacks. If it is meant as an empty folder, create that here"
        )
    possible_files = {
        part.subpath
        for part in item.parts
        if part.subpath in item.scan.mount_points.keys() - item.scan.entries.keys()
        and (item.is_new or part.subpath in item.absent)
        and has_extension(part.subpath)
    }
    if possible_files:
        yield (
            f"{item.join(possible_files)}, which this machine lacks, becomes a folder. If it is meant as a "
            "file, create that here"
        )


def describe_absent_parts(item: FolderPlan) -> Iterator[str]:
    """Yield warnings for the mounted paths that have disappeared from the volume."""
    changes = item.update.merged.changes
    absent = {part.subpath for part in item.parts if not part.is_generated} & set(item.absent)
    remade = {path for path in absent if is_directory(changes.get(path))}
    if names := remade & {*item.state.entries, *item.deployed_parts}:
        files = [path for path, entry in item.scan.entries.items() if not is_directory(entry)]
        unsent = select_within(files, names) - changes.keys()
        flag = item.make_flag("--overwrite-files", names)
        yield (
            f"{item.join(names)} was removed from volume {item.folder.volume}, and is made anew "
            "without its former files. If it had data, restore a backup"
            + (f". To send the project's files again, add `{flag}`" if unsent else "")
        )
    if names := {path for path in absent if not changes.get(path)}:
        flag = item.make_flag("--overwrite-files", names)
        yield (
            f"Volume {item.folder.volume} lacks {item.join(names)}, so no task that mounts it can "
            f"start until a service creates it. To send yours, add `{flag}`"
        )


def describe_exchange(folders: Collection[Folder], adopted: Collection[str] = ()) -> Iterator[str]:
    """Yield warnings for new volumes that the user may have meant as shared folders of the host.

    These are folders with names such as `./import`, and paths outside the project.  The advice for
    an `adopted` volume may use the relative path, because Compose's container shows where that path
    is on the host.
    """
    volumes = {folder.shown: folder.volume for folder in folders if not folder.file_name}
    shown = list(volumes)
    if exchanged := [name for name in shown if name[:2] == "./" and _FOR_EXCHANGE.search(name)]:
        names = ", ".join(exchanged)
        if all(volumes[name] in adopted for name in exchanged):
            remedy = f"add `{BIND_KEY}: [{names}]` at the top of the Compose file"
        else:
            remedy = (
                "write a folder's absolute path on the node, in the mount and in "
                f"`{BIND_KEY}: [PATH]` at the top of the Compose file, and add --node NAME"
            )
        yield one_line(
            f"The host will not share its files in {names} with the tasks. If it must, {remedy}"
        )
    if names := ", ".join(name for name in shown if name.startswith(("~", "../"))):
        yield one_line(
            f"These paths outside the project become new volumes: {names}. To mount a folder that "
            "a node has already, write its absolute path"
        )


def describe_changes(item: FolderPlan) -> Iterator[str]:
    """Yield the plan's lines on the folder's files."""
    update = item.update
    volume_entries = item.update.found
    files = {
        name: entry
        for name, entry in update.merged.changes.items()
        if not is_directory(entry or volume_entries.get(name))
    }
    size = size_text(sum(entry.size for entry in files.values() if entry))
    backup_location = f"{make_store_target(item.folder.volume, item.version)}/{REPLACED}"
    if item.parts:  # a task that mounts only parts does not see the store
        backup_location = f"the folder {REPLACED} of volume {item.folder.volume}{STORE_SUFFIX}"
    database_fate = (
        "copied once, and never updated" if item.is_seeded else "left as the volume has it"
    )
    if sent := [name for name, entry in files.items() if entry]:
        yield f"sent ({size}): {item.join(sent, _MAX_NAMED_SENT)}"
    for label, paths in (
        ("deleted", [name for name, entry in files.items() if not entry]),
        (
            f"overwritten, with the application's copy in {backup_location}",
            files.keys()
            & volume_entries.keys()
            & set(update.version.forced if update.version else ()),
        ),
        ("left as the volume has it, because of --keep-files", update.declined),
        (f"a database, {database_fate}", item.scan.databases),
        (
            "missing here, but may be data, so deleted only with --overwrite-files",
            update.spared,
        ),
    ):
        if paths:
            yield f"{label}: {item.join(paths)}"


def describe_omissions(item: FolderPlan) -> Iterator[str]:
    """Yield a warning for the files that are not sent."""
    if item.former_volume:
        yield _describe_replacement(item)
    if item.obstacle and (item.scan.has_files or (item.is_new and item.scan.databases)):
        yield f"Nothing in {item.folder.shown} is sent, because {item.obstacle}"
    for reason in sorted(set(item.scan.problems.values())):
        names = [name for name, text in item.scan.problems.items() if text == reason]
        yield f"Not sent ({reason}): {item.join(names)}"
    if names := list(item.update.untouchable):
        yield f"Not sent, because the volume has a database or a special file there: {item.join(names)}"
    if names := list(item.update.stale):
        yield (
            f"Not sent, because the volume's data is newer: {item.join(names)}. To leave it so, "
            f"add `{item.make_flag('--keep-files', names)}`; to send yours, use --overwrite-files"
        )


def describe_conflicts(item: FolderPlan) -> Iterator[str]:
    """Yield the lines of the refusal, if both sides have changed a file."""
    if paths := item.update.merged.conflicts:
        yield (
            f"both the project and the application have changed {item.join(paths)}, so nothing was "
            "deployed. To keep the application's, run swarmd up with "
            f"`{item.make_flag('--keep-files', paths)}`. "
            f"To send yours and set the application's aside, run it with `"
            f"{item.make_flag('--overwrite-files', paths)}`"
        )
        if any(is_directory(item.update.found.get(name)) for name in paths):
            yield "A directory is overwritten only if it has no files of the application."
