"""Decides how the paths that a project mounts, such as `./data`, get to the swarm's nodes.

The paths are on the *client*, the machine that runs `swarmd up`.  An *upload* is a read-only copy
of a path, made of one config or secret for each file.  A *payload* is a secret or config that the
project's files declare.  A *tree* is a mounted path together with the mounted paths that are nested
in it.  Each tree is decided once, and its paths are:

    kept as data   the outermost path becomes a volume
    shared         the paths inside it are *parts* of that volume, and are mounted as subpaths
    sent           each path is a read-only copy: an upload, or a volume if it is too large for one

**Invariant: what a service can write at a path, every service that names this path sees.**  So if
services write to a tree's volume, no path of that tree gets a second volume or a copy.  There are
two exceptions, which the plan mentions: a single file that stays a copy, and folders outside the
project that only one service mounts.  Any other tree that would break the invariant is refused,
with the lines of both paths.  The plan only warns if a service has a copy of a path that is written
to through a symbolic link, or by a service of a disabled profile.

**Data never moves to another volume, and a path that is deployed as a copy stays a copy.**  A path
keeps its volume even if a later deployment starts or stops mounting the folder around it.  So
deploying from another client restarts nothing.

A volume accepts writes and may be large, but it ties its services to one node.  So a tree that can
be uploaded is uploaded if there is no sign that services write to it.  It is also uploaded if
services only might write to it, and tying them to one node would be costly (see `_is_costly`).
"""

import functools
import itertools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note
from swarmd.compose.project import _conflicts
from swarmd.compose.project._ties import Obstacle, is_spread
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import (
    Folder,
    LocalFile,
    Part,
    Use,
    has_extension,
    list_ancestors,
    show_path,
)
from swarmd.compose.project.path_facts import Disk, PathFacts
from swarmd.compose.project.trees import Tree, find_hidden, gather_paths, group_paths
from swarmd.compose.selection import chosen
from swarmd.model.storage.writers import is_within


class InVolume(NamedTuple):
    """The volume that holds a path of the project, and the path's place in that volume."""

    folder: Folder
    #: The path in the volume.  It is empty for the whole volume.
    subpath: str


@dataclass(frozen=True, slots=True)
class Layout:
    """What becomes of all paths of a project."""

    #: The paths that become volumes.
    folders: list[Folder] = field(default_factory=list)
    #: The parts of each volume, by the volume's name.
    parts: dict[str, list[Part]] = field(default_factory=dict)
    #: The place of each mounted path that is in a volume.
    mounts: dict[str, InVolume] = field(default_factory=dict)
    #: The place of each secret's or config's file that is in a volume.  The others stay as they are.
    payloads: dict[str, InVolume] = field(default_factory=dict)
    #: The files of each mounted path that is uploaded.  An empty directory has none.
    uploads: dict[str, Sequence[LocalFile]] = field(default_factory=dict, repr=False)
    notes: list[Note] = field(default_factory=list)
    #: The new volumes whose paths would be uploads if their mounts had `:ro`.
    uploadable: set[str] = field(default_factory=set)


def decide_layout(
    loaded: Loaded, stack: str, swarm: Swarm, disk: Disk, has_volume: Callable[[str], bool]
) -> Layout:
    """Decide on the whole project.  Raises ComposeError.

    `has_volume` takes a volume's full name, and may raise if a node that does not answer could
    have the volume.
    """
    return _Decider(loaded, PathFacts(loaded, stack, swarm, disk, has_volume)).decide()


def _list_outer_trees(tree: Tree) -> list[Tree]:
    """Return a `Tree` without mounts for each parent folder of a path, the nearest first."""
    names = itertools.takewhile(lambda name: not name.endswith(".."), list_ancestors(tree.name))
    return [Tree(path, name) for path, name in zip(list_ancestors(tree.path), names, strict=False)]


class _Decider:
    """Fills one layout.  It is used for a single call of `decide`."""

    def __init__(self, loaded: Loaded, facts: PathFacts) -> None:
        self._loaded = loaded
        self._facts = facts
        self._layout = Layout()
        #: Maps a path to its holder: the outer folder whose volume already has the path's files.
        self._holders: dict[Tree, Tree] = {}
        #: Returns the names of the services that a service depends on, directly or not.
        self._list_dependencies = functools.cache(
            lambda name: chosen(loaded, [name], with_dependencies=True) - {name}
        )

    def decide(self) -> Layout:
        paths = gather_paths(self._loaded)
        folders = {tree.path: tree for tree in paths if not tree.is_payload}
        for tree in paths:
            if holder := self._find_holder(tree, folders):
                self._holders[tree] = holder
                folders[holder.path] = holder
        unmounted = [tree for tree in folders.values() if not tree.uses]
        roots = group_paths([*paths, *unmounted], self._holders)
        # The paths of the outer folders whose volumes already have the files of inner paths.
        holders = {holder.path for holder in self._holders.values()}
        while roots:
            # Deciding on a tree may split off inner trees, which are decided in the next round.
            split_off: list[Tree] = []
            for root in roots:
                if not root.is_payload:
                    split_off += self._decide_tree(root, holders)
            roots = split_off
        self._note_links(paths)
        return self._layout

    def _note_links(self, paths: Sequence[Tree]) -> None:
        """Add a note on paths that are nested only through a symbolic link, if one is written."""
        resolved = {tree: self._facts.resolve(tree) for tree in paths}
        folders: dict[str, list[Tree]] = {}
        for tree, path in resolved.items():
            if not tree.is_payload:
                folders.setdefault(path, []).append(tree)
        counterparts: dict[Tree, Tree] = {}
        for tree, path in resolved.items():
            for ancestor in (path, *list_ancestors(path)):
                for outer in folders.get(ancestor, ()):
                    path_through_outer = outer.path + path.removeprefix(ancestor)
                    if not outer.shows(path_through_outer) or not self._miss_each_others_writes(
                        tree, outer
                    ):
                        continue
                    if path != tree.path:
                        counterparts.setdefault(tree, outer)
                    else:
                        counterparts.setdefault(outer, tree)
        for link, other in counterparts.items():
            has_data = self._facts.has_own_volume(link)
            note = _conflicts.note_link(
                self._loaded, link, resolved[link], other, has_data=has_data
            )
            self._layout.notes.append(note)

    def _miss_each_others_writes(self, tree: Tree, outer: Tree) -> bool:
        """Return whether what is written at one of these paths would not appear at the other."""
        if is_within(tree.path, outer.path):
            return False
        layout = self._layout
        places = layout.payloads if tree.is_payload else layout.mounts
        both_places = (places.get(tree.path), layout.mounts.get(outer.path))
        written_volumes = [
            place.folder.volume for place in both_places if place and place.folder.is_written
        ]
        # Either only one of the two is in a writable volume, or they are in different ones.
        return len(written_volumes) == 1 or len(set(written_volumes)) > 1

    def _find_holder(self, tree: Tree, folders: Mapping[str, Tree]) -> Tree | None:
        """Return the outer folder whose volume has a path's files, even if nothing mounts it now."""
        facts = self._facts
        outer_trees = [folders.get(outer.path, outer) for outer in _list_outer_trees(tree)]
        for outer in outer_trees:
            if facts.is_deployed_part(tree, outer):
                return outer
        profile = facts.find_writing_profile(tree)
        if facts.is_deployed(tree) or ((tree.is_written or profile) and facts.has_own_volume(tree)):
            return None
        holder = next(filter(facts.has_folder_volume, outer_trees), None)
        if holder is None or facts.explain_no_part(tree):
            return None
        may_be_data = tree.find_explicit() or (tree.is_written and not facts.is_file(tree))
        if may_be_data or not facts.has_content(tree):
            return holder
        # The path is meant as a copy, unless a service of a disabled profile writes there.
        if not holder.uses and self._find_disabled_writer_profile(tree, holder):
            return holder
        return None

    def _find_disabled_writer_profile(self, tree: Tree, holder: Tree) -> str:
        """Return a disabled profile that writes to this path in the volume of `holder`, or "".

        The profile's service may mount the path itself, a path in it, or a folder around it.
        """
        writes = self._loaded.left_out_writes
        around = (path for path in list_ancestors(tree.path) if is_within(path, holder.path))
        profiles = (writes[path] for path in around if path in writes)
        return self._facts.find_writing_profile(tree) or next(profiles, "")

    def _decide_tree(self, root: Tree, holders: set[str]) -> list[Tree]:
        """Decide on a tree, and return the trees inside it that need decisions of their own."""
        members = [tree for tree in root.walk() if not tree.is_payload]
        is_costly = functools.cache(lambda: self._is_costly(members))
        has_nested_paths = len(members) > 1
        for tree in members:
            is_written = tree.is_written and not (has_nested_paths and self._stays_upload(tree))
            is_holder = tree.path in holders
            if is_holder or (is_written and self._gets_writable_volume(tree, root, is_costly)):
                if not self._facts.can_be_volume(root):
                    raise _conflicts.refuse_copy(self._loaded, tree, root)
                return self._share(root, holders)
        if self._needs_volume_for_disabled_profile(root, is_costly):
            return self._share(root, holders)
        for tree in members:
            if self._facts.needs_volume(tree):
                self._add_volume(tree, [], is_written=False)
            else:
                self._send(tree)
        return []

    def _needs_volume_for_disabled_profile(self, root: Tree, is_costly: Callable[[], bool]) -> bool:
        """Return whether a path is a volume because a service of a disabled profile writes there.

        A path that has files on the client becomes a volume only once that service has been
        deployed, since many profiles are never enabled.
        """
        facts = self._facts
        if not facts.find_writing_profile(root) or facts.explain_no_volume(root):
            return False
        if facts.is_deployed(root):
            return facts.is_deployed_volume(root)
        return facts.has_own_volume(root) or not (facts.has_content(root) or is_costly())

    def _stays_upload(self, tree: Tree) -> bool:
        """Return whether a nested path is deployed as an upload, and stays one for lack of `:rw`."""
        facts = self._facts
        is_upload = facts.is_upload(tree) and not facts.has_own_volume(tree)
        return is_upload and not tree.find_explicit() and facts.can_upload(tree)

    def _is_costly(self, members: Sequence[Tree]) -> bool:
        """Return whether sharing one volume among these paths is impossible or restricts placement.

        It restricts placement if one of their services is meant to run on several nodes, or if
        their services may belong on different nodes.
        """
        uses = [use for tree in members for use in tree.uses]
        root, *parts = members
        if any(
            self._explain_obstacle(tree, root) or self._is_ambiguous(tree, root) for tree in parts
        ):
            return True
        return any(is_spread(use.service) for use in uses) or self._facts.ties.are_apart(uses)

    def _gets_writable_volume(self, tree: Tree, root: Tree, is_costly: Callable[[], bool]) -> bool:
        """Whether a path with a writable mount needs a volume, or is worth one."""
        facts = self._facts
        if facts.has_own_volume(tree) or not facts.has_content(tree):
            return True
        if not (facts.is_inside(tree) and facts.can_upload(tree)):
            return facts.needs_volume(tree)
        if rw_mount := tree.find_explicit():
            return self._honours_rw(tree, rw_mount)
        if facts.is_private(tree) or facts.explain_no_volume(tree) or facts.explain_no_volume(root):
            return False
        if facts.has_database(tree):
            return True
        # A world-readable text file is usually configuration.  It still gets a volume if other
        # data ties its service to a node anyway.
        is_worth_volume = not facts.is_public_text(tree) or (
            tree is root and facts.has_other_data(tree)
        )
        return is_worth_volume and not facts.is_upload(tree) and not is_costly()

    def _honours_rw(self, tree: Tree, use: Use) -> bool:
        """Return whether `:rw` makes a path a volume.

        If the path cannot be a volume, it is refused, unless it is deployed as an upload.
        """
        obstacle = self._facts.explain_no_volume(tree)
        if obstacle and self._facts.is_upload(tree):
            return False
        shown = show_path(self._loaded, tree.path)
        if self._facts.is_private(tree):
            raise use.at.refusal(
                f"{shown} has the given variables, so it is a secret and cannot take "
                "writes: write :ro. If the service must change it, let it copy the file first"
            )
        if obstacle:
            raise use.at.refusal(
                f"{shown} cannot take writes, because {obstacle}. If it is only read, write :ro"
            )
        return True

    def _share(self, root: Tree, holders: set[str]) -> list[Tree]:
        """Make `root` a volume with its inner paths as parts.

        Return the inner trees that cannot be parts, and may get volumes of their own.
        """
        facts = self._facts
        parts = []
        apart: list[Tree] = []
        refused: list[Tree] = []
        pending = root.inner[::-1]
        while pending:
            tree = pending.pop()
            assert tree.outer is not None
            if tree.path != tree.outer.path and facts.is_file(tree.outer):
                raise _conflicts.refuse_inside_file(self._loaded, tree)
            has_data = tree.path in holders or any(inner.is_written for inner in tree.walk())
            if facts.is_deployed_part(tree, root):
                self._check_still_tied(tree)
                parts.append(tree)
            elif has_data and facts.has_own_volume(tree):
                separate_trees = apart if self._may_have_own_volume(tree, root) else refused
                separate_trees.append(tree)
                continue
            elif facts.is_file(tree):
                parts += [tree] if self._shares_file(tree, root) else []
            elif obstacle := self._explain_obstacle(tree, root):
                self._check_may_have_own_volume(tree, root, obstacle)
                apart.append(tree)
                continue
            elif not tree.is_payload or self._may_have_payload(tree, root):
                parts.append(tree)
            pending += tree.inner[::-1]
        if refused:
            raise _conflicts.refuse_own_volumes(self._loaded, refused)
        self._layout.notes.extend(
            _conflicts.note_own_volume(self._loaded, tree, root) for tree in apart
        )
        self._add_volume(root, parts, is_written=True)
        if root.path not in holders and self._may_be_upload(root, holders):
            volume, _ = facts.locate(root, root)
            self._layout.uploadable.add(volume)
        return apart

    def _may_be_upload(self, root: Tree, holders: set[str]) -> bool:
        """Return whether `:ro` on the mounts of `root` alone would make the whole tree uploads.

        It is false for a mount with `:rw`, whose author has said that the service writes there.
        """
        facts = self._facts
        if root.outer or not root.is_written or root.find_explicit() or facts.has_own_volume(root):
            return False
        _, *inner = root.walk()
        if any(tree.is_written or tree.path in holders for tree in inner):
            return False
        return all(map(facts.can_upload_read_only, root.walk()))

    def _check_still_tied(self, tree: Tree) -> None:
        """Refuse a deployed part whose services can no longer be kept on the volume's node."""
        if obstacle := self._facts.ties.explain_mobility(tree.uses):
            raise _conflicts.refuse_part(self._loaded, tree, obstacle)

    def _explain_obstacle(self, tree: Tree, root: Tree) -> Obstacle | None:
        """Return why a path cannot be a part of the volume of `root`, or None if it can."""
        facts = self._facts
        if facts.leads_out(root, tree):
            return Obstacle("a link leads out of that folder", "name the link's target instead")
        return facts.explain_no_part(tree) or facts.explain_no_volume(root)

    def _check_may_have_own_volume(self, tree: Tree, root: Tree, obstacle: Obstacle) -> None:
        if not self._may_have_own_volume(tree, root):
            may_nest = obstacle.is_for_subpaths and not tree.is_payload
            raise _conflicts.refuse_part(self._loaded, tree, obstacle, may_nest=may_nest)

    def _may_have_own_volume(self, tree: Tree, root: Tree) -> bool:
        """Return whether a path may be a second volume in the tree of `root`.

        That is allowed only for folders outside the project that a single service mounts.  Such
        folders start empty, and one service does not need two mounts to exchange files with itself.
        """
        is_outside = not (self._facts.is_inside(root) or self._facts.is_inside(tree))
        services = {use.name for use in (*root.uses, *tree.uses)}
        return is_outside and tree.is_written and len(services) == 1

    def _shares_file(self, tree: Tree, root: Tree) -> bool:
        """Whether a single file becomes a part.  If not, it stays a copy, and a note says why."""
        facts = self._facts
        obstacle = self._explain_obstacle(tree, root)
        needs_sharing = not (tree.is_payload or facts.can_upload(tree))
        needs_sharing |= bool(tree.find_explicit()) and not (obstacle and facts.is_upload(tree))
        if obstacle and needs_sharing:
            raise _conflicts.refuse_part(self._loaded, tree, obstacle)
        if needs_sharing:
            return True
        reason = self._explain_copy(tree, root, obstacle)
        if not reason:
            return True
        self._layout.notes.append(_conflicts.note_copy(self._loaded, tree, reason))
        if not tree.is_payload:
            self._send(tree)
        return False

    def _explain_copy(self, tree: Tree, root: Tree, obstacle: Obstacle | None) -> Obstacle | str:
        """Return why a file that could be uploaded is not shared, or "" if it is shared."""
        facts = self._facts
        if facts.is_private(tree):
            return "it has the given variables"
        if root.name == "." and not tree.is_written:
            # A mount of the whole project holds its source code.  Sharing the file would mount the
            # volume's store, and so show all of that code to a service that only reads one file.
            return "that is the whole project"
        if obstacle is None and facts.ties.are_apart([*root.uses[:1], *tree.uses]):
            obstacle = Obstacle("their services are on different nodes", "bring them to one")
        if facts.is_upload(tree):
            return obstacle.cause if obstacle else "it is deployed so. That ends with `down`"
        return obstacle or ""

    def _may_have_payload(self, tree: Tree, root: Tree) -> bool:
        """Return whether the volume has, or will get, the file of a secret or config that is missing.

        If not, the missing file is refused later.
        """
        is_file_expected = self._facts.has_folder_volume(root) or self._awaits_writer(tree)
        return tree.path != root.path and is_file_expected

    def _awaits_writer(self, tree: Tree) -> bool:
        """Return whether all of the path's services depend on a writer of an outer folder."""
        return all(
            any(not outer.writers.isdisjoint(awaited) for outer in tree.list_outer())
            for awaited in (self._list_dependencies(use.name) for use in tree.uses)
        )

    def _add_volume(self, root: Tree, parts: Sequence[Tree], *, is_written: bool) -> None:
        facts = self._facts
        volume, file_name = facts.locate(root, root)
        folder = Folder(
            path=root.path,
            shown=root.name if root.name.startswith("~") else show_path(self._loaded, root.path),
            volume=volume,
            file_name=file_name,
            is_written=is_written,
            covered=find_hidden([root, *parts], root),
        )
        layout = self._layout
        layout.folders.append(folder)
        for tree in (root, *parts):
            facts.check_present(tree, volume)
            if former := facts.find_former_subpath(tree, root):
                layout.notes.append(_conflicts.note_other_part(self._loaded, tree, root, *former))
            places = layout.payloads if tree.is_payload else layout.mounts
            _, subpath = facts.locate(tree, root)
            places[tree.path] = InVolume(folder, subpath)
        if parts and not file_name:
            described = (self._describe_part(tree, root) for tree in parts)
            layout.parts[volume] = list({part.subpath: part for part in described}.values())

    def _describe_part(self, tree: Tree, root: Tree) -> Part:
        """Return the part for a path, and decide whether a service will generate it as a file.

        Compose makes a directory of a path that is still missing when its service starts.  swarmd
        makes that directory before any service starts, where it would be in the way of a generated
        file.
        """
        if self._is_ambiguous(tree, root):
            raise _conflicts.refuse_unknown_kind(self._loaded, tree)
        is_file = tree.is_payload or (has_extension(tree.path) and self._may_be_generated(tree))
        _, subpath = self._facts.locate(tree, root)
        return Part(subpath, is_generated=is_file and self._facts.is_missing(tree))

    def _is_ambiguous(self, tree: Tree, root: Tree) -> bool:
        """Whether a missing part of a new volume could be either a folder or a generated file."""
        if tree.is_payload or tree.is_written or has_extension(tree.path):
            return False
        return self._may_be_generated(tree) and not self._facts.has_folder_volume(root)

    def _may_be_generated(self, tree: Tree) -> bool:
        return not tree.inner and self._facts.is_missing(tree) and self._awaits_writer(tree)

    def _send(self, tree: Tree) -> None:
        """Record in the layout that a path is uploaded, together with its files."""
        self._facts.check_present(tree, "")
        self._layout.uploads[tree.path] = self._facts.read_upload(tree)
        if self._loaded.left_out_writes and not tree.outer:
            self._note_left_out_writes(tree)

    def _note_left_out_writes(self, tree: Tree) -> None:
        """Note an upload that lacks what a service of a disabled profile has written to a volume."""
        facts = self._facts
        outer_trees = [] if facts.is_file(tree) else _list_outer_trees(tree)
        holder = next(filter(facts.has_folder_volume, outer_trees), None)
        if facts.has_own_volume(tree):
            holder = tree
        if holder and (profile := self._find_disabled_writer_profile(tree, holder)):
            obstacle = (
                facts.explain_no_volume(tree) if holder is tree else facts.explain_no_part(tree)
            )
            self._layout.notes.append(
                _conflicts.note_profile(self._loaded, tree, profile, obstacle)
            )
