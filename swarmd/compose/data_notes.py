"""Warns of a stack's volumes that would lose or split their data in a swarm of several nodes."""

import re
from collections.abc import Collection, Iterator, Mapping

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.notes import Note, Severity
from swarmd.model.containers.container_options import PARTNER_LABELS
from swarmd.model.settings import STICKY
from swarmd.model.storage.volumes import two_writers, volumes

#: Matches a constraint that pins a service to a node.  A node label may match one node or many, but
#: the file's author is trusted to know that.
_PIN = re.compile(
    r"(node\.(?:id|hostname|labels\.[^=!\s]+))(?:\s*==|\s+IS\s)([^|]+)", re.IGNORECASE
)
_NEAR = re.compile(r"\s*node\.(id|hostname)\s+NEAR\s", re.IGNORECASE)


def placement_notes(specs: StackSpecs) -> list[Note]:
    """Return a note for each local volume that a task can leave behind, or that is not truly shared."""
    services_by_volume: dict[str, dict[str, api.ServiceSpec]] = {}
    data_volumes: set[str] = set()
    for name, spec in specs.services.items():
        for volume in volumes(spec):
            if volume.is_local and volume.name and not _follows_data(spec):
                services_by_volume.setdefault(volume.name, {})[name] = spec
                if volume.keeps_data:
                    data_volumes.add(volume.name)
    notes = [
        _make_note(specs, next(iter(services)), text)
        for volume, services in services_by_volume.items()
        if volume in data_volumes
        for text in _list_warnings(specs.stack, volume, services)
    ]
    return [*notes, *_bind_notes(specs)]


def _bind_notes(specs: StackSpecs) -> Iterator[Note]:
    """Yield a note for each service that mounts a path in the project's folder, and is not pinned."""
    services = specs.services
    for name, spec in services.items():
        mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        paths = [mount["Source"] for mount in mounts if mount["Type"] == "bind"]
        project_paths = [path for path in paths if f"{path}/".startswith(f"{specs.folder}/")]
        if project_paths and specs.folder and not pins(spec):
            yield _make_note(
                specs,
                name,
                f"{project_paths[0]} must exist on the task's node, and nothing copies it there: "
                "use a config or a volume, or deploy with `swarmd up`",
            )


def writer_notes(specs: StackSpecs) -> list[Note]:
    """Return the warnings that a manager would give about two tasks writing to one volume."""
    return [
        _make_note(specs, name, text)
        for name, spec in specs.services.items()
        for text in two_writers(spec)
    ]


def _list_warnings(
    stack: str, volume: str, services: Mapping[str, api.ServiceSpec]
) -> Iterator[str]:
    """Yield the warning, if any, for a local volume that these services mount."""
    pins_of_each = [set(pins(service)) for service in services.values()]
    # The services are on the same node only if all of them have the same constraint.
    is_pinned = bool(set.intersection(*pins_of_each))
    is_template = "{{" in volume
    first, *others = (service.removeprefix(f"{stack}_") for service in services)
    spec = next(iter(services.values()))
    if is_pinned or is_template or _meet_at_one_home(volume, services.values()):
        return
    if others:
        yield (
            f"{first} shares volume {volume} with {', '.join(others)}, but with the local driver "
            "each node has its own: constrain them all to the node with the data (node.hostname==NODE)"
        )
    elif not (STICKY in spec["Labels"] or "ReplicatedJob" in spec["Mode"]):
        yield (
            f"with the local driver each node has its own volume {volume}, so a task that moves "
            f'finds it empty: add {STICKY}: "yes" to deploy.labels'
        )


def _meet_at_one_home(volume: str, specs: Collection[api.ServiceSpec]) -> bool:
    """Whether a single replica binds the volume, and nothing keeps the other services from its node."""
    has_single_writer = any(
        spec["Mode"].get("Replicated", {"Replicas": 0}).get("Replicas", 1) == 1
        and any(mounted.name == volume and mounted.keeps_data for mounted in volumes(spec))
        for spec in specs
    )
    choices = [spec["Labels"][STICKY] for spec in specs if STICKY in spec["Labels"]]
    places = {frozenset(pins(spec)) for spec in specs if pins(spec)}
    return has_single_writer and choices in ([], ["yes"]) and len(places) <= 1


def _constraints(spec: api.ServiceSpec) -> list[str]:
    return list(spec["TaskTemplate"].get("Placement", {}).get("Constraints") or ())


def pins(spec: api.ServiceSpec) -> dict[tuple[str, str], str]:
    """Return the constraints that tie a spec to a node, by their key and value."""
    matches = (_PIN.fullmatch(text.strip()) for text in _constraints(spec))
    return {(match[1].lower(), match[2].strip().lower()): match[0] for match in matches if match}


def _follows_data(spec: api.ServiceSpec) -> bool:
    """Return whether a service runs wherever its data may be: on every node, or beside another one."""
    labels = spec["TaskTemplate"]["ContainerSpec"].get("Labels", {})
    return (
        any(mode.startswith("Global") for mode in spec["Mode"])
        or any(map(labels.get, PARTNER_LABELS))
        or any(map(_NEAR.match, _constraints(spec)))
    )


def _make_note(specs: StackSpecs, service: str, text: str) -> Note:
    return specs.locate_mounts(service).remark(Severity.DOUBTFUL, text)
