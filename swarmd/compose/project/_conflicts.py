"""Builds the errors and notes for nested mounted paths that would not show the same files.

A `Tree` is one mounted path with the mounted paths that are nested in it, such as `./data` with
`./data/logs`.  Normally the outermost path becomes a volume, and the inner paths are *parts*, that
is subpaths, of it.  The messages here say why that is not possible, with the lines of the mounts
and a remedy.
"""

import posixpath
import shlex
from collections.abc import Sequence
from dataclasses import replace

from swarmd.compose.errors import ComposeError
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.project._ties import Obstacle
from swarmd.compose.project.mounts import Use, get_target, show_path
from swarmd.compose.project.trees import Tree


def refuse_part(
    loaded: Loaded, tree: Tree, obstacle: Obstacle, *, may_nest: bool = False
) -> ComposeError:
    """Return the error for a path that cannot be a subpath of the volume around it.

    With `may_nest`, the error also offers a volume of its own as a remedy.
    """
    text = f"{_describe_nesting(loaded, tree)}, and cannot share its volume, because {obstacle}"
    return tree.uses[0].at.refusal(f"{text}. Or {_advise(loaded, tree)}" if may_nest else text)


def refuse_own_volumes(loaded: Loaded, trees: Sequence[Tree]) -> ComposeError:
    """Return the error for paths with their own volumes, whose files the outer folder would lack."""
    first, *others = trees
    text = (
        f"{_describe_nesting(loaded, first)}, but has its data in a volume of its own. So that "
        f"both show the same files, {_advise(loaded, first)}"
    )
    for tree in others:
        text += f". The same holds for {_describe_path(loaded, tree)}: {_advise(loaded, tree)}"
    return _find_first_use(first).at.refusal(text)


def refuse_copy(loaded: Loaded, tree: Tree, root: Tree) -> ComposeError:
    """Return the error for a writable path inside a folder that can only be uploaded."""
    return _find_first_use(tree).at.refusal(
        f"{_describe_nesting(loaded, tree)}, and takes writes that the upload of "
        f"{show_path(loaded, root.path)}, outside the project, would lack: {_advise(loaded, tree)}"
    )


def refuse_inside_file(loaded: Loaded, tree: Tree) -> ComposeError:
    """Return the error for a path that lies below a file."""
    return _find_first_use(tree).at.refusal(
        f"{_describe_nesting(loaded, tree)}, which is a file: correct one of the paths"
    )


def refuse_unknown_kind(loaded: Loaded, tree: Tree) -> ComposeError:
    """Return the error for a missing path that an earlier service may create as a file or folder."""
    return tree.uses[0].at.refusal(
        f"{_describe_nesting(loaded, tree)}, and is missing here, so nothing tells whether it is a "
        "file or a folder: create an empty one of that kind"
    )


def note_own_volume(loaded: Loaded, tree: Tree, root: Tree) -> Note:
    """Return the note on two nested folders of one service that get separate volumes."""
    inner = tree.name if tree.name.startswith("~") else show_path(loaded, tree.path)
    outer = root.name if root.name.startswith("~") else show_path(loaded, root.path)
    why = f"{inner} is a volume of its own, whose files {outer} does not show"
    return tree.uses[0].at.remark(Severity.DIFFERENT, why)


def note_copy(loaded: Loaded, tree: Tree, reason: Obstacle | str) -> Note:
    """Return the note on a file that is uploaded, although a service may write to it in a volume."""
    *_, root = tree.list_outer()
    text = (
        f"{show_path(loaded, tree.path)} is a copy from this machine, without what services write "
        f"to {show_path(loaded, root.path)}, because {reason}"
    )
    has_remedy = isinstance(reason, Obstacle)
    if has_remedy:
        text += ". Once deployed, it stays a copy until `down`"
    return replace(tree.uses[0].at.remark(Severity.DIFFERENT, text), has_remedy=has_remedy)


def note_profile(loaded: Loaded, tree: Tree, profile: str, obstacle: Obstacle | None) -> Note:
    """Return the note on an upload of a path that a disabled profile has written to in a volume."""
    text = (
        f"{show_path(loaded, tree.path)} is a copy from this machine, without what the services of "
        f"profile {profile} write there"
    )
    services = dict.fromkeys(use.name for use in tree.uses)
    command = shlex.join(["swarmd", "up", "--profile", profile, *services])
    text += f", because {obstacle}" if obstacle else f". To share that, run `{command}` once"
    return tree.uses[0].at.remark(Severity.DIFFERENT, text)


def note_link(loaded: Loaded, tree: Tree, target: str, other: Tree, *, has_data: bool) -> Note:
    """Return the note on a path that shares files with `other` only by a symbolic link to `target`.

    The note advises mounting the link's target, unless the path already has data in a volume of
    its own.  Changing the mount would then abandon that data.
    """
    shown = show_path(loaded, tree.path)
    text = (
        f"{shown} leads through a symbolic link, which the swarm does not follow, so it shares no "
        f"writes with {_describe_path(loaded, other)}"
    )
    if not has_data:
        text += f": write {show_path(loaded, target)} instead"
    return replace(tree.uses[0].at.remark(Severity.DIFFERENT, text), has_remedy=not has_data)


def note_other_part(loaded: Loaded, tree: Tree, root: Tree, use: Use, subpath: str) -> Note:
    """Return the note on a mount that has moved to `tree` from another subpath of the same volume."""
    former = show_path(loaded, posixpath.normpath(f"{root.path}/{subpath}"))
    return use.at.remark(
        Severity.DOUBTFUL,
        f"{show_path(loaded, tree.path)} takes the place of {former}, but what the application wrote "
        f"stays in {former}, even if you have moved that here. To go on with that data, write the "
        "mount as it was",
    )


def _describe_nesting(loaded: Loaded, tree: Tree) -> str:
    assert tree.outer is not None
    return f"{_describe_path(loaded, tree)} lies in {_describe_path(loaded, tree.outer)}"


def _describe_path(loaded: Loaded, tree: Tree) -> str:
    shown = show_path(loaded, tree.path)
    return f"{shown} ({_locate_mount(tree.uses[0])})" if tree.uses else f"{shown} (mounted earlier)"


def _locate_mount(use: Use) -> str:
    """Return `FILE:LINE` of the mount, or of its list if the mount cannot be found there."""
    at = use.at
    entries: object = at.document.values
    for key in at.path:
        entries = entries.get(key) if isinstance(entries, dict) else None
    for index, entry in enumerate(entries if isinstance(entries, list) else ()):
        possible_targets = (
            [entry.get("target")] if isinstance(entry, dict) else str(entry).split(":")[1:]
        )
        if use.mount.get("target") in possible_targets:
            at = use.at / index
    return f"{at.document.name}:{at.document.line(at.path)}"


def _find_first_use(tree: Tree) -> Use:
    return next(use for inner in tree.walk() for use in inner.uses)


def _advise(loaded: Loaded, tree: Tree) -> str:
    """Return the advice to mount a path at its own place in each folder around it.

    A path that is mounted like this needs no common volume with those folders.
    """
    source = tree.name if tree.name.startswith("~") else show_path(loaded, tree.path)
    steps = []
    for outer in tree.list_outer():
        for use in outer.uses:
            target = posixpath.join(get_target(use.mount), posixpath.relpath(tree.path, outer.path))
            if target not in map(get_target, use.service["volumes"]):
                mode = ":ro" if use.mount.get("read_only") else ""
                steps.append(f"`{source}:{target}{mode}` to the volumes of {use.name}")
    return f"add {', and '.join(steps)}" if steps else f"mount {source} as before"
