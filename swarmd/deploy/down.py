"""Decides what `swarmd down` keeps, and removes a project's volumes once its services are gone.

A *data directory* is the volume that stands for a writable folder of the project, such as `./data`.
A *slot* is one replica of a service, and its *home* is the node that has its volumes.  An *orphan*
is a deployed service that the Compose files do not define.
"""

import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from swarmd import compose
from swarmd.client.http import ApiError, Client, filters, path
from swarmd.client.nodes import refer_to_node
from swarmd.client.polling import Deadline, poll, retry
from swarmd.compose import api, model
from swarmd.compose.containers import volume_name
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.notes import Remark
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.inheritance import is_taken_over
from swarmd.compose.project.mounts import (
    DATA_DIRECTORY,
    UNNAMED,
    find_uses,
    name_data_directory,
    show_path,
)
from swarmd.deploy.facts import fetch_project, stack_services
from swarmd.deploy.messages import Messages
from swarmd.deploy.project import Project
from swarmd.deploy.remove import name_of
from swarmd.deploy.up import relabel
from swarmd.errors import ErrorCode, NotPermittedError, UnavailableError
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.printable import one_line, quote_word
from swarmd.model.deployment.project import ONE_OFF_OF_LABEL
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import home_service, is_one_off
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.folders import FILE_SUFFIX, is_store
from swarmd.model.storage.operation import KEPT_SUFFIX
from swarmd.model.storage.storage_steps import advise_handing_back
from swarmd.model.storage.volumes import REPLICA_SUFFIX, expand_slot, home_slot
from swarmd.model.storage.volumes import volumes as volumes_of
from swarmd.model.storage.writers import advise_on_holders

#: How long to wait for a volume to be released.  A removed service's containers still hold it
#: until their node has removed them.
_RELEASE_TIMEOUT_S = 30.0
_POLL_INTERVAL_S = 0.5
_SLOT = "{{.Task.Slot}}"
_STALE_FOLDERS = (
    "The current files of these paths stay in the swarm, for the next `swarmd up`. Docker Compose "
    "would start on older ones"
)


def describe_stale_folders(
    client: Client, stack: str, loaded: compose.Loaded | None, staying: Container[str] = ()
) -> list[str]:
    """Return lines that list the folders and anonymous volumes whose data is out of date.

    The copies that Docker Compose would use lack what the deployed services have written.  Each
    line has the command that exports the current data.  The services in `staying` are skipped.
    """
    shown_paths = {}
    if loaded:
        for source in find_uses(loaded):
            shown_paths[f"{stack}_{name_data_directory(loaded.folder, source)}"] = show_path(
                loaded, source
            )
    lines = {}
    for spec in (service["Spec"] for service in stack_services(client, stack)):
        if spec["Name"] in staying:
            continue
        name = spec["Name"].removeprefix(f"{stack}_")
        # Anonymous volumes matter only if the project was taken over from Compose.
        volume_kinds = (DATA_DIRECTORY, UNNAMED) if is_taken_over(spec) else (DATA_DIRECTORY,)
        for mount in volumes_of(spec):
            volume = expand_slot(mount.name, 1)
            if mount.is_writable and volume.removeprefix(f"{stack}_").startswith(volume_kinds):
                shown_path = shown_paths.get(
                    volume.removesuffix(FILE_SUFFIX), f"{mount.target} of {name}"
                )
                words = map(quote_word, (stack, f"{name}:{mount.target}", f"{volume}.tar"))
                lines[volume] = one_line(
                    f"  {shown_path}: `swarmd volume export -p {' '.join(words)}`"
                )
    if not lines:
        return []
    advice = Advice(_STALE_FOLDERS, [advise_handing_back(stack, "return them")])
    return [f"{advice}. These commands export them:", *sorted(lines.values())]


def external_objects(loaded: compose.Loaded | None) -> set[tuple[str, str]]:
    """Return the kind and name of each external object in the files.

    The stack's label does not tell them apart, because an external object may carry it too.
    """
    if loaded is None:
        return set()
    sections: dict[str, Mapping[str, model.FileObject | model.Network | model.Volume]] = {
        "secret": loaded.model["secrets"],
        "config": loaded.model["configs"],
        "network": loaded.model["networks"],
        "volume": loaded.model["volumes"],
    }
    return {
        (kind, definition["name"])
        for kind, section in sections.items()
        for definition in section.values()
        if definition.get("external")
    }


def own_volumes(
    stack: str, swarm: Swarm, loaded: compose.Loaded | None, *, are_its_files: bool
) -> Callable[[str], bool]:
    """Return a predicate that tells whether a volume belongs to the project.

    External volumes never do.  If `loaded` holds the project's own files (`are_its_files`), the
    project owns the volumes that the files declare, and the anonymous volumes of the services in
    the files and in `swarm`.

    If only the project's name was given, it owns all volumes that its services mount.  The files
    may then be those of another project, so they count only for names that begin with the stack's
    name.
    """
    patterns = [re.escape(f"{stack}_{DATA_DIRECTORY}") + ".+"]
    names = set(_list_declared(stack, loaded)) if loaded else set()
    if loaded and are_its_files:
        full_names = {*swarm.services, *(name_in(stack, key) for key in loaded.model["services"])}
        services = {
            *loaded.model["services"],
            *(name.removeprefix(f"{stack}_") for name in full_names),
        }
        patterns += [_match_anonymous(stack, service) for service in services]
        sources = (source for spec in swarm.services.values() for source in _list_sources(spec))
        names.update(source for source in sources if source.startswith(f"{stack}_{UNNAMED}"))
    else:
        patterns.append(re.escape(f"{stack}_{UNNAMED}") + ".+")
        names = {name for name in names if name.startswith(f"{stack}_")}
        names.update(
            mount["Source"]
            for spec in swarm.services.values()
            for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
            if mount.get("VolumeOptions", {}).get("Labels", {}).get(NAMESPACE_LABEL) == stack
        )
    patterns += map(_match_source, names)
    external = external_objects(loaded)
    matches = re.compile("|".join(patterns)).fullmatch

    def is_own(name: str) -> bool:
        original = KEPT_SUFFIX.sub("", name)
        return ("volume", original) not in external and matches(original) is not None

    return is_own


def _list_declared(stack: str, loaded: compose.Loaded) -> Iterator[str]:
    """Yield the names of the volumes that the files declare.

    For a volume that each replica has separately, also yield the template `NAME-{{.Task.Slot}}`.
    """
    mounts = (
        mount
        for service in loaded.model["services"].values()
        for mount in service.get("volumes", ())
    )
    per_slot_keys = {mount.get("source") for mount in mounts if mount.get("per")}
    for key, definition in loaded.model["volumes"].items():
        name = volume_name(stack, key, definition)
        yield name
        if key in per_slot_keys and not definition.get("external"):
            yield f"{name}-{_SLOT}"


def _list_sources(spec: api.ServiceSpec) -> list[str]:
    return [volume.name for volume in volumes_of(spec) if volume.name]


def _match_source(source: str) -> str:
    """Return a pattern for the volumes that a mount's source stands for, in any slot."""
    pattern = re.escape(source).replace(re.escape(REPLICA_SUFFIX), r"(\.\.[0-9]+)?")
    return pattern.replace(re.escape(_SLOT), "[0-9]+")


def _match_anonymous(stack: str, service: str) -> str:
    """Return a regular expression that matches the names of a service's anonymous volumes.

    Such a name has the service's name, then the mount path with dots for slashes, and optionally
    `..` and a slot number.  A path with unusual characters has another form, which ends in a
    digest.
    """
    prefix = re.escape(f"{stack}_{UNNAMED}{service}")
    return rf"{prefix}((\.[\w-]+)+|-.*\.\.[0-9a-f]{{8}})(\.\.[0-9]{{1,7}})?"


def _is_mounted(name: str, specs: Iterable[api.ServiceSpec]) -> bool:
    sources = (source for spec in specs for source in _list_sources(spec))
    return any(re.fullmatch(_match_source(source), name) for source in sources)


class Doubt(NamedTuple):
    """A reason to suspect that data which the files name belongs to another project."""

    text: str
    #: Whether the other folder has deployed services that the files lack.  If not, it may just be
    #: another checkout of this project, such as each run of a CI pipeline makes.
    is_likely: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """The part of a stack that `down` may remove.  All project folders of one name share a stack."""

    stack: str
    loaded: compose.Loaded | None
    #: Whether `loaded` holds the project's own files.  It is false if only the project's name was
    #: given, which selects the whole stack.
    are_its_files: bool
    #: The deployed services that will be removed, by name.
    leaving: Mapping[str, api.ServiceSpec]
    #: The deployed services that will be kept, by name.
    staying: Mapping[str, api.ServiceSpec]
    #: The services that the files lack and that this folder has not deployed.  They are among
    #: `leaving` if the user asked to remove orphans.
    foreign: frozenset[str]
    #: For each service that another folder is known to have deployed, that folder.
    folders: Mapping[str, str]

    @property
    def is_untouched(self) -> bool:
        """Whether `down` removes no service, because all deployed services are to stay."""
        return bool(self.staying) and not self.leaving

    def describe_staying(self) -> Iterator[str]:
        """Yield a warning for each service that stays."""
        for name in sorted(self.staying):
            if not is_one_off(self.staying[name]["Labels"]):
                origin = (
                    f", and {self.folders[name]} has deployed it" if name in self.folders else ""
                )
                yield one_line(
                    f"Keeping service {name}: the files do not have it{origin}. Only if it belongs "
                    "to this project, add --remove-orphans"
                )

    def list_kept_objects(self, client: Client) -> set[tuple[str, str]]:
        """Return the kind and name of each object that stays.

        If any service stays, only the objects that the leaving services alone have used are
        removed.
        """
        kept_objects = external_objects(self.loaded)
        if not self.staying:
            return kept_objects
        kept_objects.update(("service", name) for name in self.staying)
        released_objects = _list_references(self.leaving.values()) - _list_references(
            self.staying.values()
        )
        query = filters({"label": [f"{NAMESPACE_LABEL}={self.stack}"]})
        for kind in ("secret", "config", "network"):
            for listed_object in client.list(f"/{kind}s", query):
                if released_objects.isdisjoint(
                    {(kind, name_of(listed_object)), (kind, listed_object.get("Id", ""))}
                ):
                    kept_objects.add((kind, name_of(listed_object)))
        return kept_objects

    def split_volumes(self, swarm: Swarm) -> tuple[list[api.Volume], list[api.Volume]]:
        """Return the project's volumes on all nodes, and the other volumes of its stack."""
        specs = {name: spec for name, spec in self.leaving.items() if name not in self.foreign}
        swarm_of_leaving = replace(swarm, services=specs)
        is_own = own_volumes(
            self.stack, swarm_of_leaving, self.loaded, are_its_files=self.are_its_files
        )
        is_of_stack = own_volumes(self.stack, swarm, self.loaded, are_its_files=False)
        external = external_objects(self.loaded)
        project_volumes = []
        spared_volumes = []
        for volume in swarm.volumes()["Volumes"]:
            name = volume["Name"]
            is_labelled = volume.get("Stack") == self.stack and ("volume", name) not in external
            is_kept_anonymous = volume.get("IsAnonymous") and volume.get("IsKept")
            # A spec that names such a volume has it as an external one.
            is_implicit = is_kept_anonymous and not _is_mounted(name, specs.values())
            tasks = volume["UsedBy"] if is_implicit else ()
            users = {task.partition(".")[0] for task in tasks}
            is_of_leaving = users and users <= specs.keys()
            if (is_own(name) or is_of_leaving) and not _is_mounted(name, self.staying.values()):
                project_volumes.append(volume)
            elif is_own(name) or is_of_stack(name) or is_labelled:
                spared_volumes.append(volume)
        return project_volumes, spared_volumes

    def find_doubt(self, volumes: Sequence[api.Volume]) -> Doubt | None:
        """Return a `Doubt` if another project folder has deployed a service with these volumes.

        The volumes may then belong to another project of the same name.
        """
        rival_folders = {self.folders[name] for name in self.foreign if name in self.folders}
        doubts = []
        for name, folder in sorted(self.folders.items()):
            if used_volumes := sorted(
                {volume["Name"] for volume in volumes if self._may_use(name, volume["Name"])}
            ):
                rival_clause = (
                    ", beside services that the files do not have"
                    if folder in rival_folders
                    else ""
                )
                text = (
                    f"the files name {', '.join(used_volumes)}, but {folder} has deployed {name} with that "
                    f"data{rival_clause}. If that is another project, give this one its own `name`"
                )
                doubts.append(Doubt(one_line(text), is_likely=folder in rival_folders))
        return max(doubts, key=lambda doubt: doubt.is_likely, default=None)

    def _may_use(self, service: str, volume: str) -> bool:
        """Return whether a service uses the volume, or may have used it.

        For a service that has been removed, only the files tell which volumes it had.
        """
        if spec := self.leaving.get(service):
            return _is_mounted(volume, [spec])
        if self.loaded is None or service in self.staying:
            return False
        key = service.removeprefix(f"{self.stack}_")
        mounts = self.loaded.model["services"].get(key, {}).get("volumes", ())
        sources = {mount.get("source") for mount in mounts}
        names = (
            volume_name(self.stack, source, definition)
            for source, definition in self.loaded.model["volumes"].items()
            if source in sources
        )
        patterns = [f"{re.escape(name)}(-[0-9]+)?" for name in names]
        if mounts:
            patterns.append(_match_anonymous(self.stack, key))
        return any(re.fullmatch(pattern, volume) for pattern in patterns)

    def describe_spared(self, volume: api.Volume) -> str:
        """Say why a volume of the stack stays."""
        subject = f"Keeping volume {volume['Name']} on {volume['Hostname']}"
        for name, spec in sorted(self.staying.items()):
            if _is_mounted(volume["Name"], [spec]):
                return one_line(f"{subject}: service {name} mounts it")
        reason = "the files do not name it" if self.are_its_files else "no service mounts it"
        return one_line(f"{subject}: {reason}")

    def select_secrets(self, names: Iterable[str]) -> list[str]:
        """Return those of the stack's secrets that the files declare, or a leaving service uses."""
        if not (self.loaded and self.are_its_files):
            return list(names)
        secrets = self.loaded.model["secrets"].items()
        declared = {entry.get("name") or f"{self.stack}_{key}" for key, entry in secrets}
        used = _list_references(self.leaving.values())
        return [name for name in names if name in declared or ("secret", name) in used]

    def list_kept_homes(self, spared: Sequence[api.Volume]) -> set[str]:
        """Return the services whose home labels must stay.

        A home stays if a service that uses it stays, or mounts one of the `spared` volumes.
        """
        specs = [
            spec
            for name, spec in {**self.leaving, **self.staying}.items()
            if name in self.staying or any(_is_mounted(volume["Name"], [spec]) for volume in spared)
        ]
        return {home_slot(spec["Labels"], spec["Name"], 1)[0] for spec in specs}


def find_scope(
    client: Client,
    project: Project,
    loaded: compose.Loaded | None,
    *,
    are_its_files: bool,
    removes_orphans: bool,
) -> Scope:
    """Separate the project's services from those that another folder of the same name deployed."""
    specs = {
        service["Spec"]["Name"]: service["Spec"] for service in stack_services(client, project.name)
    }
    foreign: set[str] = set()
    folders: Mapping[str, str] = {}
    if loaded and are_its_files:
        deployed = fetch_project(client, project.name)
        own_folder = str(project.folder)
        folders = {name: other for name, other in deployed.folders.items() if other != own_folder}
        regular_services = [name for name, spec in specs.items() if not is_one_off(spec["Labels"])]
        # If the stack is down, its history tells which services it had.
        orphans = _list_orphans(project.name, loaded, regular_services or folders)
        foreign = deployed.select_foreign(orphans, own_folder)
    kept_orphans = set() if removes_orphans else foreign
    # A one-off service of `swarmd run` stays if the service that it was made from stays.
    staying = {
        name: spec
        for name, spec in specs.items()
        if name in kept_orphans
        or name_in(project.name, spec["Labels"].get(ONE_OFF_OF_LABEL, "")) in kept_orphans
    }
    return Scope(
        stack=project.name,
        loaded=loaded,
        are_its_files=are_its_files and loaded is not None,
        leaving={name: spec for name, spec in specs.items() if name not in staying},
        staying=staying,
        foreign=frozenset(foreign),
        folders=folders,
    )


def _list_orphans(stack: str, loaded: compose.Loaded, services: Iterable[str]) -> set[str]:
    """Return those of the services that the files do not have in any profile."""
    named = {name_in(stack, name) for name in (*loaded.model["services"], *loaded.left_out)}
    return set(services) - named


def _list_references(specs: Iterable[api.ServiceSpec]) -> set[tuple[str, str]]:
    """Return the kind and the name or id of each secret, config and network that the specs use."""
    references: set[tuple[str, str]] = set()
    for spec in specs:
        template = spec["TaskTemplate"]
        container = template["ContainerSpec"]
        references.update(
            ("secret", secret["SecretName"]) for secret in container.get("Secrets", ())
        )
        references.update(
            ("config", config["ConfigName"]) for config in container.get("Configs", ())
        )
        references.update(
            ("network", network["Target"]) for network in template.get("Networks", ())
        )
    return references


def skip_foreign_volumes(
    stack: str, volumes: Sequence[api.Volume], messages: Messages
) -> Iterator[api.Volume]:
    """Yield the volumes, but skip and report those that belong to another stack."""
    foreign_owners = {
        entry["Name"]: entry["Stack"]
        for entry in volumes
        if entry.get("Stack") not in (None, "", stack)
    }
    own_copies = {
        (entry["Name"], entry["NodeID"]) for entry in volumes if entry.get("Stack") == stack
    }
    for volume in volumes:
        name = volume["Name"]
        if name in foreign_owners and (name, volume["NodeID"]) not in own_copies:
            subject = f"volume {name} on {volume['Hostname']}"
            messages.progress(
                one_line(f"Keeping {subject}: it belongs to stack {foreign_owners[name]}")
            )
        else:
            yield volume


def check_may_remove(
    client: Client, stack: str, swarm: Swarm, volumes: Sequence[api.Volume]
) -> None:
    """Raise NotPermittedError if the caller's rights do not suffice for `down --volumes`.

    Only an administrator may remove volumes, or the node labels that mark homes.
    """
    data_directories = [
        volume for volume in volumes if volume["Name"].startswith(f"{stack}_{DATA_DIRECTORY}")
    ]
    homes = swarm.places.find_homes_of_services(swarm.services.__contains__)
    homes -= {volume["NodeID"] for volume in data_directories}
    removes_volumes = len(data_directories) < len(volumes)  # data directories are never removed
    if (homes or removes_volumes) and client.is_limited():
        raise NotPermittedError(
            "--volumes needs the role administer, so nothing was removed: leave it out to keep the data"
        )


def remove_volumes(
    client: Client, stack: str, volumes: Sequence[api.Volume], messages: Messages
) -> tuple[set[str], list[str]]:
    """Remove these volumes from their nodes, except data directories and data that was set aside.

    Return the ids of the nodes that keep a volume, and a message for each problem.
    """
    keeping_node_ids = set()
    problems = []
    for volume in volumes:
        subject = one_line(f"volume {volume['Name']} on {volume['Hostname']}")
        if volume["Name"].startswith(f"{stack}_{DATA_DIRECTORY}"):
            line = f"Keeping {subject}: it is a data directory, which Compose keeps too"
            messages.progress(Remark(line) if is_store(volume["Name"]) else line)
            keeping_node_ids.add(volume["NodeID"])
            continue
        if KEPT_SUFFIX.search(volume["Name"]):
            deletion = _advise_deleting(client, volume)
            messages.progress(str(Advice(f"Keeping {subject}, which was set aside", [deletion])))
            continue
        if containers := volume.get("ForeignContainers"):
            reason = advise_on_holders(containers, volume["Hostname"])
            problems.append(one_line(f"{subject} stays, because {reason}"))
            keeping_node_ids.add(volume["NodeID"])
            continue
        messages.progress(f"Removing {subject}")
        try:
            _remove_volume(client, volume)
        except (ApiError, UnavailableError) as error:
            problems.append(f"failed to remove {subject}: {error}")
            keeping_node_ids.add(volume["NodeID"])
    return keeping_node_ids, problems


def _advise_deleting(client: Client, volume: api.Volume) -> NextStep:
    node = refer_to_node(client.list("/nodes"), volume["NodeID"])
    args = ("swarmd", "volume", "rm", "--force", "--node", node, volume["Name"])
    cost = "it may be the only copy of that data"
    return NextStep("delete it", args, cost, loses_data=True, needs_administrator=True)


def _remove_volume(client: Client, volume: api.Volume) -> None:
    """Remove a volume, retrying for a while as long as it is in use."""

    def try_removal() -> ApiError | None:
        try:
            client.delete(path("swarmd", "volumes", volume["Name"]), {"node": volume["NodeID"]})
        except ApiError as error:
            if error.code is not ErrorCode.VOLUME_IN_USE:
                raise
            return error
        return None

    deadline = Deadline(_RELEASE_TIMEOUT_S)
    for refusal in poll(try_removal, interval_s=_POLL_INTERVAL_S):
        if refusal is None:
            return
        if deadline.has_passed:
            raise refusal


def forget_homes(
    client: Client,
    swarm: Swarm,
    names: Iterable[str],
    removed: Sequence[api.Volume],
    kept: Iterable[str],
    kept_homes: Iterable[str] = (),
) -> None:
    """Remove the node labels that mark the project's homes and the old copies of `removed` volumes.

    `kept` has the ids of the nodes that keep a volume; these nodes keep all their labels.
    `names` has the full names of the services in the files.  The services in `kept_homes` keep
    their homes.
    """
    services = {*swarm.services, *names}.difference(kept_homes)
    places = swarm.places
    obsolete_labels = {
        label: ids for label, ids in places.homes.items() if home_service(label) in services
    }
    for volume in removed:
        obsolete_labels[old_copy_label(volume["Name"])] = places.old_copies.get(volume["Name"], ())
    for node_id in sorted(swarm.nodes.keys() - set(kept)):
        if labels := [label for label, node_ids in obsolete_labels.items() if node_id in node_ids]:
            retry(partial(relabel, client, node_id, remove=labels))
