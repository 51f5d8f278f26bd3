"""Gathers the paths of the client that a project names, and groups them into trees.

A project names a path in three ways: as the source of a mount, as the `file` of a secret or config,
and as the `device` of a volume.  Under Compose all three are bind mounts of one disk, so a service
that mounts a folder sees what others do at the paths inside it.  Those paths form its *tree*, unless
another mount hides them from all of the folder's services.  `layout` decides what becomes of a tree.
"""

import copy
import functools
import posixpath
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from swarmd.compose import model
from swarmd.compose.generated import GENERATE
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Severity
from swarmd.compose.payloads import SECTIONS, Section
from swarmd.compose.project.mounts import (
    Use,
    find_covered_by_path,
    find_uses,
    list_ancestors,
    list_uses,
    name_path,
)

_PAYLOAD_FOLDERS: Mapping[Section, str] = {"secrets": "/run/secrets", "configs": "/"}


@dataclass(eq=False)
class Tree:
    """A path with its mounts, and the nested paths that a service which mounts it can see."""

    #: The absolute path on the client.
    path: str
    #: The result of `name_path`.
    name: str
    #: The mounts of the path.  There are none for a folder that no service mounts any more.
    uses: Sequence[Use] = ()
    #: The relative paths that other mounts hide from all of `uses`.
    covered: frozenset[str] = frozenset()
    #: Whether it is the file of a secret or config.  `uses` then has the mounts that Compose makes.
    is_payload: bool = False
    outer: Tree | None = field(default=None, repr=False)
    inner: list[Tree] = field(default_factory=list)

    @functools.cached_property
    def writers(self) -> frozenset[str]:
        """The services with a writable mount of this very path."""
        return frozenset(use.name for use in self.uses if not use.mount.get("read_only"))

    @property
    def is_written(self) -> bool:
        """Whether a service has a writable mount of this very path."""
        return bool(self.writers)

    def find_explicit(self) -> Use | None:
        """Return a mount of this path that is written with `:rw`, if there is one."""
        return next((use for use in self.uses if use.mount.get("read_only") is False), None)

    def walk(self) -> Iterator[Tree]:
        """Yield this tree and all trees inside it, each before its own inner ones."""
        pending = [self]
        while pending:
            tree = pending.pop()
            yield tree
            pending += reversed(tree.inner)

    def list_outer(self) -> Iterator[Tree]:
        """Yield the trees around it, from the nearest one up."""
        tree = self
        while tree.outer:
            tree = tree.outer
            yield tree

    def shows(self, path: str) -> bool:
        """Whether a service that mounts this path can see `path`, which is at or below it."""
        if not self.uses:
            return False
        if not self.covered:
            return True
        relative = posixpath.relpath(path, self.path)
        return self.covered.isdisjoint([relative, *list_ancestors(relative)])


def gather_paths(loaded: Loaded) -> list[Tree]:
    """Return an ungrouped tree for each mounted path, and then for each secret's or config's file."""
    mounted = find_uses(loaded)
    covered = find_covered_by_path(mounted)
    paths = [
        Tree(path, name_path(loaded, uses), uses, covered[path]) for path, uses in mounted.items()
    ]
    return paths + [
        Tree(path, name_path(loaded, uses), uses, is_payload=True)
        for path, uses in find_payload_uses(loaded).items()
    ]


def group_paths(paths: Sequence[Tree], holders: Mapping[Tree, Tree]) -> list[Tree]:
    """Put each path inside the nearest one that shows it, and return the outermost ones.

    `holders` maps a path to an outer folder whose volume already has its files.  The path ends up
    inside that folder even if no service sees it there.
    """
    folders = {tree.path: tree for tree in paths if not tree.is_payload}
    holders = dict(holders)
    # Inner paths come first, so that each can pass its holder on to the path around it.
    for tree in sorted(paths, key=lambda tree: (-len(tree.path), not tree.is_payload)):
        holder = holders.get(tree)
        outer_paths = list_ancestors(tree.path)
        if tree.is_payload:  # it may also be inside a mount of the same file
            outer_paths.insert(0, tree.path)
        candidates = (folders[path] for path in outer_paths if path in folders)
        showing = (outer for outer in candidates if outer is holder or outer.shows(tree.path))
        tree.outer = next(showing, None)
        if holder and tree.outer and tree.outer is not holder:
            holders.setdefault(tree.outer, holder)
    for tree in paths:
        if tree.outer:
            tree.outer.inner.append(tree)
    return [tree for tree in paths if tree.outer is None]


def find_roots(loaded: Loaded) -> dict[str, str]:
    """Map each mounted path to the outermost one that shows it, as far as the files tell."""
    roots = group_paths(gather_paths(loaded), {})
    return {tree.path: root.path for root in roots for tree in root.walk() if not tree.is_payload}


def find_hidden(members: Iterable[Tree], root: Tree) -> frozenset[str]:
    """Return the paths, relative to `root`, that a member of its volume hides and no other shows."""
    folders = {tree.path: tree for tree in members if not tree.is_payload}
    hidden = {f"{tree.path}/{name}" for tree in folders.values() for name in tree.covered}
    if not root.uses:
        hidden.add(root.path)

    def is_shown(path: str) -> bool:
        outer_paths = (path, *list_ancestors(path))
        return any(folders[outer].shows(path) for outer in outer_paths if outer in folders)

    return frozenset(posixpath.relpath(path, root.path) for path in hidden if not is_shown(path))


def find_payload_uses(loaded: Loaded) -> dict[str, list[Use]]:
    """Return the uses of each file that a secret or config is made from."""
    paths: dict[str, list[Use]] = {}
    for name, service in loaded.model["services"].items():
        for section in SECTIONS.values():
            for reference in service.get(section, ()):
                if mount := mount_payload(loaded, section, reference):
                    use = Use(service, mount, loaded.place("services", name, section), name)
                    paths.setdefault(mount["source"], []).append(use)
    return paths


def mount_payload(loaded: Loaded, section: Section, reference: model.Reference) -> model.Mount:
    """Return the mount that Compose makes of a secret or config, or {} unless it is a plain file."""
    source = reference.get("source", "")
    entry = loaded.model[section].get(source, {})
    if "file" not in entry or entry.get("template_driver") or GENERATE in entry:
        return {}
    return {
        "type": "bind",
        "source": posixpath.normpath(entry["file"]),
        "target": locate_payload(section, reference.get("target") or source),
        "read_only": True,
    }


def locate_payload(section: Section, target: str) -> str:
    """Return the absolute path in a container of a secret's or config's target."""
    return posixpath.normpath(posixpath.join(_PAYLOAD_FOLDERS[section], target))


def mount_devices(loaded: Loaded, stays: Callable[[str], bool] = lambda _key: False) -> Loaded:
    """Write each volume whose `device` is a relative path as mounts of that path.

    A volume for whose key `stays` is true is left as it is, with a note.  Raises ComposeError.
    """
    paths = {}
    notes = list(loaded.notes)
    for key, volume in loaded.model["volumes"].items():
        if not _is_relative_bind(volume):
            continue
        if stays(key):
            device = volume["driver_opts"]["device"]
            why = f"this volume exists, so it stays: for a data directory, mount {device} instead"
            note = loaded.place("volumes", key).remark(Severity.DIFFERENT, why)
            notes.append(replace(note, has_remedy=False))
        else:
            paths[key] = volume["device_path"]
    loaded = replace(loaded, notes=tuple(notes))
    if not paths:
        return loaded
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    for use in list_uses(loaded):
        if use.mount.get("type") == "volume" and (path := paths.get(use.mount.get("source", ""))):
            _mount_device(use, path)
    return loaded


def _mount_device(use: Use, path: str) -> None:
    mount = use.mount
    subpath = mount.pop("volume", {}).get("subpath", "")
    first_component = posixpath.normpath(subpath).partition("/")[0]
    if first_component in ("", ".."):  # the subpath is absolute, or leads upwards
        raise use.at.refusal(
            f"the subpath {subpath} leaves {mount['source']}: write a relative path within the volume"
        )
    mount["type"] = "bind"
    mount["source"] = posixpath.normpath(f"{path}/{subpath}")
    mount["is_relative"] = True
    mount.setdefault("read_only", False)  # a volume is there to be written


def _is_relative_bind(volume: model.Volume) -> bool:
    return "device_path" in volume and get_bound_device(volume).startswith(".")


def get_bound_device(volume: model.Volume) -> str:
    """Return the `device` of a local volume that is a bind mount of it, or "" for any other."""
    options = volume.get("driver_opts", {})
    is_bind = not {"bind", "rbind"}.isdisjoint(options.get("o", "").split(","))
    is_local = volume.get("driver", "local") == "local"
    return options.get("device", "") if is_local and is_bind else ""
