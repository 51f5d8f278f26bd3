"""Decides which of a project's paths stay bind mounts, and where those are.

The files give such a path as it is on the *client*, the machine that runs `swarmd up`.  The path on
the node may differ.  At a *take-over*, which moves a project from Docker Compose into the swarm,
the node and the path on it are read from Compose's container.  Later deployments read both from the
deployed service.
"""

import copy
import json
import posixpath
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import msgspec

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.data_notes import pins
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.project.data import Group, Swarm
from swarmd.compose.project.mounts import (
    BIND_KEY,
    Folder,
    Use,
    find_all_uses,
    find_covered,
    list_ancestors,
    list_uses,
    name_path,
    read_bound_paths,
    show_path,
)
from swarmd.compose.project.take_over import Origin
from swarmd.compose.project.trees import find_payload_uses
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.storage.writers import is_system_path, is_within

#: An internal label, which users do not set.  Its JSON maps a path's name to its host and the
#: target of its mount.
_BINDS_LABEL = "io.swarmd.project.binds"


class Location(NamedTuple):
    """The node and the path on that node at which a path of the project is bind-mounted."""

    host: str
    path: str
    is_writable: bool


#: The locations by `name_path`.  None stands for a bind mount whose location is no longer known.
Locations = Mapping[str, Location | None]


def read_locations(specs: Iterable[api.ServiceSpec]) -> Locations:
    """Return the locations of the bind mounts that these deployed services record in their label.

    The path on the node and its read-only flag are taken from the mount, and not from the label.
    Creating the mount required a permission, while anyone who may deploy can edit a label.  If the
    label were trusted, such a user could choose what an administrator's next `up` mounts.
    """
    locations: dict[str, Location | None] = {}
    for spec in specs:
        if _BINDS_LABEL not in spec["Labels"]:
            continue
        mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        binds = {mount["Target"]: mount for mount in mounts if mount["Type"] == "bind"}
        for name, (host, target) in _read_label(spec).items():
            earlier = locations.setdefault(name, None)
            has_writable_location = earlier is not None and earlier.is_writable
            mount = binds.get(target)
            if mount and not has_writable_location:
                locations[name] = Location(host, mount["Source"], not mount.get("ReadOnly"))
    return locations


def _read_label(spec: api.ServiceSpec) -> dict[str, tuple[str, str]]:
    text = spec["Labels"].get(_BINDS_LABEL, "{}")
    try:
        return msgspec.json.decode(text, type=dict[str, tuple[str, str]])
    except msgspec.DecodeError:
        raise PreconditionError(
            f"the label {_BINDS_LABEL} of {spec['Name']} was edited: put it back, or remove it and "
            "write the absolute paths of that service's bind mounts into the files"
        ) from None


def find_locations(loaded: Loaded, origin: Origin) -> Locations:
    """Return the locations at which Compose's containers mount the project's paths."""
    locations = {}
    for uses in find_all_uses(loaded).values():
        mounts = [
            compose_use.mount
            for use in uses
            for compose_use in origin.list_uses([use.name])
            if compose_use.mount.target == posixpath.normpath(use.mount.get("target", ""))
            if compose_use.mount.source.startswith("/") and not compose_use.mount.is_in_container
        ]
        if len({mount.source for mount in mounts}) == 1:
            is_writable = any(mount.is_writable for mount in mounts)
            locations[name_path(loaded, uses)] = Location(
                origin.host, mounts[0].source, is_writable
            )
    return locations


def list_candidates(loaded: Loaded) -> set[str]:
    """Return the names of the paths that may stay bind mounts."""
    paths = find_all_uses(loaded)
    return set(choose_binds(loaded, {name_path(loaded, uses) for uses in paths.values()}, ()))


def choose_binds(
    loaded: Loaded, remembered: Collection[str], taken_over: Collection[str]
) -> dict[str, list[Use]]:
    """Return the mounts that stay bind mounts, by their paths' names.  Raises ComposeError.

    `remembered` names the paths that the deployed services have as bind mounts, and `taken_over`
    those that Compose's containers can write to.  A take-over leaves each writable path outside the
    project in place, because other programs may use it too.
    """
    paths = find_all_uses(loaded)
    bound_paths = read_bound_paths(loaded)
    for path, uses in paths.items():
        name = name_path(loaded, uses)
        has_location = name in remembered or (name in taken_over and _is_written(uses))
        if has_location and not is_within(path, posixpath.normpath(loaded.folder)):
            bound_paths.append(path)
    return {
        name_path(loaded, uses): uses
        for path, uses in paths.items()
        if any(is_within(path, bound_path) for bound_path in bound_paths)
    }


def _is_written(uses: Sequence[Use]) -> bool:
    return not all(use.mount.get("read_only") for use in uses)


class _Bind(NamedTuple):
    name: str
    location: Location
    use: Use


@dataclass(frozen=True, slots=True)
class Binds:
    """The mounts that stay bind mounts, on a known node."""

    mounts: Sequence[_Bind] = ()
    warnings: Sequence[str] = ()

    def find_node(self, swarm: Swarm) -> str | None:
        """Return the id of the node that has these paths, or None if it is unknown."""
        node_ids = (
            node_id for bind in self.mounts for node_id in swarm.find_named(bind.location.host)
        )
        return next(node_ids, None)

    def pin_services(self, loaded: Loaded) -> Loaded:
        """Constrain the mounts' services to their node, and record the locations in a label."""
        if not self.mounts:
            return loaded
        loaded = replace(loaded, model=copy.deepcopy(loaded.model))
        labels: dict[str, dict[str, tuple[str, str]]] = {}
        # The label records only the last of a service's mounts of one path, so the writable
        # mounts are sorted to the end.
        for name, location, use in sorted(self.mounts, key=lambda bind: _is_written([bind.use])):
            deploy = loaded.model["services"][use.name].setdefault("deploy", {})
            constraints = deploy.setdefault("placement", {}).setdefault("constraints", [])
            if (pin := f"node.hostname=={location.host}") not in constraints:
                constraints.append(pin)
            label = labels.setdefault(use.name, {})
            label[name] = location.host, use.mount["target"]
            deploy.setdefault("labels", {})[_BINDS_LABEL] = json.dumps(label, sort_keys=True)
        return loaded

    def check_nodes(self, specs: StackSpecs, groups: Sequence[Group], swarm: Swarm) -> None:
        """Raises ComposeError if a service could not run on the node of its path."""
        hostnames = {node_id: swarm.names({node_id}) for node_id in swarm.nodes}
        for name, (host, path, _), use in self.mounts:
            if not (spec := specs.services.get(name_in(specs.stack, use.name))):
                continue
            where = f"{name} is {path} on {host}"
            advice = "To use another node's folder, write its absolute path in the files"
            if host not in hostnames.values():
                raise use.at.refusal(f"{where}, which is not in the swarm. {advice}")
            for key, value in pins(spec):
                other = hostnames.get(value, value)
                if key in ("node.id", "node.hostname") and other.lower() != host.lower():
                    raise use.at.refusal(
                        f"{where}, so {use.name} cannot run on {other}: change --node or its "
                        f"constraints. {advice}"
                    )
            for group in groups:
                data_host = hostnames.get(group.node_id, host)
                if spec["Name"] in group.services and data_host != host:
                    target = swarm.name_argument(swarm.find_named(host)[0])
                    move = ("swarmd", "volume", "move", f"{group.owner}.1", target)
                    raise use.at.refusal(
                        f"{where}, but the data of {use.name} is on {data_host}. {advice}"
                    ).with_steps(
                        NextStep(
                            f"bring the data to {host}",
                            move,
                            f"{use.name} stops for the last part of the copy",
                        )
                    )

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        for name, (host, path, _) in {bind.name: bind.location for bind in self.mounts}.items():
            users = ", ".join(sorted({bind.use.name for bind in self.mounts if bind.name == name}))
            yield f"{name} stays {path} on {host}, without backups, and ties {users} to that node"


def keep_binds(
    loaded: Loaded, remembered: Locations, of_compose: Locations, *, is_take_over: bool
) -> tuple[Loaded, Binds]:
    """Set the source of each mount that stays a bind mount to its path on the node.

    `remembered` has the locations in the deployed services, and `of_compose` those in Compose's
    containers.  Raises ComposeError.
    """
    loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    writable_names = [
        name
        for name, compose_location in of_compose.items()
        if compose_location and compose_location.is_writable
    ]
    chosen = choose_binds(loaded, remembered, writable_names if is_take_over else ())
    warnings = []
    mounts = []
    for path, uses in find_all_uses(loaded).items():
        if (name := name_path(loaded, uses)) not in chosen:
            _check_no_bind_inside(Folder(path, name, covered=find_covered(uses)), chosen)
            if former := remembered.get(name):
                warnings.append(
                    f"{name} is no longer {former.path} on {former.host}, whose files stay behind: "
                    f"to go on with them, list it in {BIND_KEY}"
                )
    if is_take_over:
        locations = {name: of_compose.get(name) or remembered.get(name) for name in chosen}
    else:
        locations = {name: remembered.get(name) or of_compose.get(name) for name in chosen}
    loaded = note_copies(loaded, chosen, locations)
    for name, uses in chosen.items():
        location = locations[name]
        for use in uses:
            if location and (location.is_writable or not _is_written(uses)):
                use.mount["source"] = location.path
                mounts.append(_Bind(name, location, use))
            elif use.mount.get("is_relative"):
                raise use.at.refusal(
                    f"{name} stays a bind mount, but no service or container of Compose has such a "
                    "mount to tell where it is: write the absolute path that it has on the node, "
                    f"in the mount and in {BIND_KEY}, and add --node"
                )
            use.mount.pop("is_relative", None)
            use.mount["is_on_node"] = True
    return loaded, Binds(mounts, warnings)


def note_copies(
    loaded: Loaded, chosen: Mapping[str, Sequence[Use]], locations: Locations
) -> Loaded:
    """Add a note for each secret or config that is uploaded, although it lies in a bind mount.

    The bind mounts are the writable paths of the node, and the `chosen` mounts, whose sources must
    not have been replaced by their `locations` yet.
    """
    client_paths = find_all_uses(loaded)
    bound: dict[str, Location | None] = {}
    for use in list_uses(loaded):
        path = posixpath.normpath(use.mount.get("source", ""))
        is_data = _is_written([use]) and not is_system_path(path)
        if use.mount.get("type") == "bind" and is_data and path not in client_paths:
            bound[path] = None
    for name, uses in chosen.items():
        bound[posixpath.normpath(uses[0].mount["source"])] = locations.get(name)
    notes = []
    for path, uses in find_payload_uses(loaded).items():
        bound_folders = (folder for folder in (path, *list_ancestors(path)) if folder in bound)
        if nearest := next(bound_folders, ""):
            notes += [_note_copy(loaded, use, nearest, bound[nearest]) for use in uses]
    return replace(loaded, notes=(*loaded.notes, *notes))


def _note_copy(loaded: Loaded, use: Use, folder: str, location: Location | None) -> Note:
    path = use.mount["source"]
    source = location.path + path.removeprefix(folder) if location else path
    text = (
        f"{show_path(loaded, path)} is a copy from this machine, without what is written to the "
        f"bind mount {show_path(loaded, folder)}. If the file changes there, mount "
        f"`{source}:{use.mount['target']}:ro` instead, and keep {use.name} on "
        f"{location.host if location else 'that node'}. If not, move it out of that folder"
    )
    return use.at.remark(Severity.DIFFERENT, text)


def _check_no_bind_inside(outer: Folder, chosen: Mapping[str, Sequence[Use]]) -> None:
    for name, uses in chosen.items():
        if outer.overlaps(posixpath.normpath(uses[0].mount["source"])):
            raise uses[0].at.refusal(
                f"{name} stays a bind mount, and {outer.shown} around it would not show its files: "
                f"list {outer.shown} in {BIND_KEY} too"
            )
