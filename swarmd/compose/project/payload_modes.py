"""Keeps a secret as private as its file, and says where a secret or config has another mode.

Compose mounts the file itself.  In the swarm it is a copy, which belongs to root and has mode 444
unless its use says otherwise.  The file's own owner would make a bad default: that is a user of the
client's machine.  So a secret whose file others may not read gets mode 400, and the node gives it to
the user of the service's program.
"""

import copy
import enum
import stat
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace

from swarmd.compose import model
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.generated import GENERATE
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.payloads import SECTIONS, Section
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.deployed_mounts import DeployedMounts
from swarmd.compose.project.mounts import LocalFile, Use, show_path
from swarmd.compose.project.trees import locate_payload
from swarmd.model.containers.private_secrets import (
    PRIVATE_SECRETS_LABEL,
    format_private_targets,
    read_private_targets,
)
from swarmd.model.features import LEVEL_0_7


class _Access(enum.Enum):
    """Who may read a secret or config whose use sets no `mode`."""

    #: every user of the container
    OPEN = enum.auto()
    #: the service's program
    PRIVATE = enum.auto()
    #: every user, until the service's tasks are replaced anyway
    AWAITS_RESTART = enum.auto()
    #: every user, until all nodes can keep a secret private
    AWAITS_UPGRADE = enum.auto()


@dataclass(frozen=True, slots=True)
class _Copy:
    """A service's use of a secret or config that is made from a file, and sets no `mode`."""

    section: Section
    reference: model.Reference
    use: Use

    @property
    def target(self) -> str:
        return self.reference.get("target") or self.reference["source"]


@dataclass(frozen=True, slots=True)
class PayloadModes:
    """Decides the modes of a project's secrets and configs.

    Use it after `carry_paths`, which replaces some of them by mounts of a volume.  Those keep their
    modes.
    """

    stack: str
    swarm: Swarm
    deployed: DeployedMounts
    stat_file: Callable[[str], LocalFile | None]
    #: the short names of the services whose tasks are replaced in any case
    recreated: Collection[str] = ()

    def restrict_secrets(self, loaded: Loaded) -> Loaded:
        """Return the project with the mode and the label of each private secret."""
        loaded = replace(loaded, model=copy.deepcopy(loaded.model))
        for name, service in loaded.model["services"].items():
            copies = _list_copies(loaded, name)
            private = [entry for entry in copies if self._decide(entry) is _Access.PRIVATE]
            for entry in private:
                entry.reference["mode"] = 0o440 if "gid" in entry.reference else 0o400
            if private:
                targets = format_private_targets(entry.target for entry in private)
                service["labels"] = {**service.get("labels", {}), PRIVATE_SECRETS_LABEL: targets}
        return loaded

    def note_differences(self, loaded: Loaded) -> Loaded:
        """Add a note for each copy that is more readable than its file, or not executable."""
        notes = list(loaded.notes)
        for name in loaded.model["services"]:
            for entry in _list_copies(loaded, name):
                if file := self.stat_file(entry.use.mount["source"]):
                    notes += self._note_difference(loaded, entry, file)
        return replace(loaded, notes=tuple(notes))

    def _decide(self, entry: _Copy) -> _Access:
        if entry.section != "secrets":
            return _Access.OPEN
        # A private secret stays so, because another checkout or the console lacks the file's mode.
        if entry.target in self._list_private_targets(entry.use.name):
            return _Access.PRIVATE
        file = self.stat_file(entry.use.mount["source"])
        if file is None or file.mode & stat.S_IROTH:
            return _Access.OPEN
        if not self._are_nodes_current():
            return _Access.AWAITS_UPGRADE
        if self._is_deployed(entry) and not self._gets_new_tasks(entry.use):
            return _Access.AWAITS_RESTART
        return _Access.PRIVATE

    def _list_private_targets(self, service: str) -> list[str]:
        spec = self.swarm.services.get(name_in(self.stack, service))
        if spec is None:
            return []
        return read_private_targets(spec["TaskTemplate"]["ContainerSpec"].get("Labels") or {})

    def _are_nodes_current(self) -> bool:
        versions = self.swarm.versions()
        if versions.get("FeatureLevel", 0) < LEVEL_0_7:
            return False
        old_ids = {
            node_id
            for node_id, version in versions.get("Nodes", {}).items()
            if version.get("FeatureLevel", 0) < LEVEL_0_7
        }
        old_nodes = (node for node_id, node in self.swarm.nodes.items() if node_id in old_ids)
        return all(node["Status"]["State"] == "down" for node in old_nodes)

    def _is_deployed(self, entry: _Copy) -> bool:
        return self.deployed.has_copy(entry.use, is_payload=True)

    def _gets_new_tasks(self, use: Use) -> bool:
        deployed_image = self.swarm.services[name_in(self.stack, use.name)]["Labels"].get(
            IMAGE_LABEL
        )
        return use.name in self.recreated or use.service.get("image") != deployed_image

    def _note_difference(self, loaded: Loaded, entry: _Copy, file: LocalFile) -> Iterator[Note]:
        path = show_path(loaded, entry.use.mount["source"])
        exposure = f"{path} has mode {file.mode:o}, but every user of the container may read it"
        match self._decide(entry):
            case _Access.AWAITS_UPGRADE:
                text = (
                    f"{exposure} until all nodes have swarmd 0.7: run `swarmd node upgrade --all`"
                )
            case _Access.AWAITS_RESTART:
                text = (
                    f"{exposure} until {entry.use.name} gets a new image. To end that now, run "
                    f"`swarmd up --force-recreate {entry.use.name}`"
                )
            case _ if self._is_deployed(entry):
                return
            case access:
                text = _describe_lost_mode(path, file, access)
        if text:
            yield entry.use.at.remark(Severity.DIFFERENT, text)


def _list_copies(loaded: Loaded, name: str) -> Iterator[_Copy]:
    service = loaded.model["services"][name]
    for section in SECTIONS.values():
        for reference in service.get(section, ()):
            declared = loaded.model[section].get(reference.get("source", ""), {})
            if "file" not in declared or GENERATE in declared or "mode" in reference:
                continue
            target = locate_payload(section, reference.get("target") or reference["source"])
            mount: model.Mount = {"type": "bind", "source": declared["file"], "target": target}
            use = Use(service, mount, loaded.place("services", name, section), name)
            yield _Copy(section, reference, use)


def _describe_lost_mode(path: str, file: LocalFile, access: _Access) -> str:
    """Say what a new copy lacks of its file's mode, or return "" if that does not matter."""
    is_private = not file.mode & stat.S_IROTH
    if is_private and access is _Access.OPEN:
        effect = "every user of the container may read it"
    elif file.mode & stat.S_IXUSR:
        effect = "it is not executable"
    else:
        return ""
    keys = f"mode: {file.mode & 0o555:04o}"
    if is_private:
        keys = f'uid: "{file.uid}", gid: "{file.gid}", {keys}'
    new_mode = "400" if access is _Access.PRIVATE else "444"
    return (
        f"{path} gets mode {new_mode} in place of {file.mode:o}, so {effect}. To keep its mode, "
        f"write `{keys}` beside `source` in the long syntax of its entry here"
    )
