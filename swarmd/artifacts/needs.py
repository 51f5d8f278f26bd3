"""Finds which artifacts a state of the swarm needs, and which snapshots hold them. Pure.

An *artifact* is a built image, or a version of a folder, that a client has sent.  Its name
identifies its content, so one snapshot of the artifact serves all backups of the state.  Each
backup has tags that name the artifacts that it needs, and a tagged artifact is not pruned.
"""

import hashlib
import re
from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple

from swarmd.agent.folders.local import list_folder_versions
from swarmd.model.names import built_parts, short_image
from swarmd.model.node import Node
from swarmd.model.settings import home_label
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.volumes import VOLUME_NAME, home_slot
from swarmd.ports.volumes import Snapshot
from swarmd.store.homes import homes_of
from swarmd.store.stacks import list_revised_specs
from swarmd.store.view import View

_NAME_TAG = "name="
_NEEDS_TAG = "needs="
_OMITS_TAG = "omits="
_VERSION_ID = re.compile("[0-9a-f]{16}")


class ArtifactKind(StrEnum):
    """The kind of an artifact. Its snapshot has this value as its `host`."""

    IMAGE = "image"
    FOLDER = "folder"


class Artifact(NamedTuple):
    """A built image, or one version of a project's folder."""

    kind: ArtifactKind
    #: The name of the image, or `VOLUME/VERSION` for a folder.
    name: str

    @classmethod
    def of_folder(cls, volume: str, version: str) -> Artifact:
        """Return the artifact for this version of the folder in `volume`."""
        return cls(ArtifactKind.FOLDER, f"{volume}/{version}")

    @property
    def title(self) -> str:
        """Its name in messages, such as `the files for volume shop_dir.conf`."""
        if self.kind is ArtifactKind.IMAGE:
            return f"image {short_image(self.name)}"
        return f"the files for volume {self.name.partition('/')[0]}"

    @property
    def name_tag(self) -> str:
        """The tag of its own snapshot."""
        return _NAME_TAG + self.name

    @property
    def needs_tag(self) -> str:
        """The tag of a backup that needs it. It is short, so that all fit on one command line."""
        return _NEEDS_TAG + hashlib.sha256(self.name.encode()).hexdigest()[:12]


class Need(NamedTuple):
    """An artifact that a state names."""

    artifact: Artifact
    #: The services that run it, or would start with it. There are none if only a rollback needs it.
    services: tuple[str, ...]
    #: For a folder, the nodes whose stores may have it.
    homes: tuple[Node, ...]


def list_artifacts(spec: ServiceSpec) -> Iterator[Artifact]:
    """Yield the artifacts that a task of the spec needs."""
    if built_parts(spec.image):
        yield Artifact(ArtifactKind.IMAGE, spec.image)
    for volume, version in list_folder_versions(spec).items():
        if VOLUME_NAME.fullmatch(volume) and _VERSION_ID.fullmatch(version):
            yield Artifact.of_folder(volume, version)


def list_needs(view: View) -> list[Need]:
    """The artifacts of all stored specs and revisions.  Those that services use come first."""
    stored_specs = (*view.all_specs(), *list_revised_specs(view))
    users: dict[Artifact, set[str]] = {}
    homes: dict[Artifact, dict[str, Node]] = {}
    for spec in (stored.spec for stored in stored_specs):
        for artifact in list_artifacts(spec):
            users.setdefault(artifact, set())
            if artifact.kind is ArtifactKind.FOLDER:
                nodes = homes_of(view, home_label(*home_slot(spec.labels, spec.name, 1)))
                homes.setdefault(artifact, {}).update({node.id: node for node in nodes})
    for spec in _list_used_specs(view):
        for artifact in list_artifacts(spec):
            users[artifact].add(spec.name)
    needs = (
        Need(artifact, tuple(sorted(services)), tuple(homes.get(artifact, {}).values()))
        for artifact, services in users.items()
    )
    return sorted(needs, key=lambda need: (not need.services, need.artifact))


def _list_used_specs(view: View) -> Iterator[ServiceSpec]:
    """Yield the specs that services or active tasks use. In a paused update, tasks keep old ones."""
    for service in view.services().values():
        tasks = view.tasks_of(service.id).values()
        versions = {service.spec_version, *(task.spec_version for task in tasks if task.is_active)}
        yield from (view.specs_of(service.id)[version].spec for version in sorted(versions))


def is_needed_on(view: View, node_id: str, artifact: Artifact) -> bool:
    """Whether the node has an active task that needs the artifact."""
    tasks = (task for task in view.tasks_on(node_id).values() if task.is_active)
    return any(artifact in list_artifacts(view.spec_of(task)) for task in tasks)


def make_tags(artifact: Artifact, omitted: int) -> list[str]:
    """Return the tags for an artifact's snapshot. `omitted` is the number of files that it lacks."""
    tags = [artifact.name_tag]
    if omitted:
        tags.append(f"{_OMITS_TAG}{omitted}")
    return tags


def count_omitted(snapshot: Snapshot) -> int:
    """The number of files that a folder's snapshot lacks."""
    matches = (re.fullmatch(_OMITS_TAG + "([0-9]{1,9})", tag) for tag in snapshot.tags)
    return next((int(match[1]) for match in matches if match), 0)


def _read_artifact(snapshot: Snapshot) -> Artifact | None:
    names = [tag.removeprefix(_NAME_TAG) for tag in snapshot.tags if tag.startswith(_NAME_TAG)]
    is_artifact = names and snapshot.host in tuple(ArtifactKind)
    return Artifact(ArtifactKind(snapshot.host), names[0]) if is_artifact else None


def index_artifacts(snapshots: Iterable[Snapshot]) -> dict[Artifact, Snapshot]:
    """The last snapshot of each artifact in a repository."""
    pairs = ((_read_artifact(snapshot), snapshot) for snapshot in snapshots)
    return {artifact: snapshot for artifact, snapshot in pairs if artifact}


def find_unneeded(snapshots: Sequence[Snapshot], needs: Iterable[Need]) -> list[str]:
    """Return the ids of the artifact snapshots that no saved state needs, nor the present one."""
    tags = {tag for snapshot in snapshots for tag in snapshot.tags}
    tags.update(need.artifact.needs_tag for need in needs)
    pairs = ((_read_artifact(snapshot), snapshot) for snapshot in snapshots)
    return [
        snapshot.id for artifact, snapshot in pairs if artifact and artifact.needs_tag not in tags
    ]
