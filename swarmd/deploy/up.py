"""The steps that `swarmd up` adds to a deployment: inspect the swarm, plan data, list addresses."""

import functools
import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from http import HTTPStatus
from pathlib import Path
from typing import cast

from swarmd import compose
from swarmd.client import ssh
from swarmd.client.files import payload_data
from swarmd.client.http import ApiError, Client, filters, resolve_host
from swarmd.client.nodes import update_node
from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.project.data import Group, Swarm, groups, tied
from swarmd.compose.project.finder_files import keep_finder_files
from swarmd.compose.project.folders import FolderChooser
from swarmd.compose.project.image_volumes import Paths, add_mounts, label_adopted
from swarmd.compose.project.mounts import Carried, LocalFile, carried, find_covered, find_uses
from swarmd.compose.project.private_files import convert_private_configs
from swarmd.compose.relations import awaited, name_in
from swarmd.compose.selection import only
from swarmd.deploy import answers
from swarmd.deploy.project import Project, confine, local_files
from swarmd.deploy.revision import fetch_progress
from swarmd.deploy.ship.docker import check_sources
from swarmd.deploy.ship.platforms import architecture_of, node_platforms
from swarmd.deploy.ship.recipes import recipes
from swarmd.deploy.ship.steps import with_images
from swarmd.errors import ErrorCode, PreconditionError
from swarmd.model.features import FOLDERS_LEVEL
from swarmd.model.names import BUILT, NAMESPACE_LABEL, NOT_BUILT, built_name, match_stack
from swarmd.model.networking.port_addresses import bracketed, from_label, key_of
from swarmd.model.routes import ROUTE, option
from swarmd.model.settings import home_label, home_service, is_autoscaled, is_one_off
from swarmd.model.storage.volumes import old_copy_label


def stack_services(client: Client, stack: str) -> list[api.Service]:
    """The services that the stack has now."""
    query = filters({"label": [f"{NAMESPACE_LABEL}={stack}"]})
    return cast("list[api.Service]", client.list("/services", query))


def look_at(client: Client, stack: str, ignored_nodes: Collection[str] = ()) -> Swarm:
    """Fetch the stack's services, the nodes and, lazily, volumes.  Raises ApiError on a worker."""

    @functools.cache
    def volumes() -> api.VolumeList:
        try:
            return cast("api.VolumeList", client.get("/swarmd/volumes", {"writers": "1"}))
        except ApiError as error:
            if not error.is_not_found:
                raise
            raise PreconditionError(
                f"the daemon at {client.host} cannot list the nodes' volumes: upgrade swarmd"
            ) from error

    def explain_hidden(name: str) -> str:
        if name.startswith(f"{stack}_") or not client.is_limited():
            return ""
        caller = cast("answers.Caller", client.get("/swarmd/caller"))
        owners = (name[:at] for at, letter in enumerate(name) if letter == "_")
        if not caller["Stacks"] or any(match_stack(caller["Stacks"], owner) for owner in owners):
            return ""
        if not any(fnmatchcase(f"volume={name}", grant) for grant in caller["Grants"]):
            return f"you may not see volume {name}: ask for the grant volume={name}"
        if "Writers" not in volumes():  # before 0.4, the list lacked granted volumes
            return f"this manager is too old to show you volume {name}: upgrade swarmd"
        return ""

    fetch_versions = functools.cache(
        lambda: cast("api.Versions", client.find("/swarmd/versions") or {})
    )

    def takes_folders() -> bool:
        versions = fetch_versions()
        ready = {key for key, node in nodes.items() if node["Status"]["State"] == "ready"}
        levels = (level for key, level in versions.get("Nodes", {}).items() if key in ready)
        return all(level.get("FeatureLevel", 0) >= FOLDERS_LEVEL for level in (versions, *levels))

    specs = (service["Spec"] for service in stack_services(client, stack))
    services = {spec["Name"]: spec for spec in specs if not is_one_off(spec["Labels"])}
    nodes = {node["ID"]: node for node in cast("list[api.Node]", client.list("/nodes"))}
    return Swarm(
        services=services,
        nodes=nodes,
        volumes=volumes,
        ignored_nodes=ignored_nodes,
        explain_hidden=explain_hidden,
        takes_folders=takes_folders,
        versions=fetch_versions,
    )


@dataclass(frozen=True, slots=True)
class DataPlan:
    """What becomes of a project's files and data."""

    stack: str
    swarm: Swarm
    files: Carried
    groups: Sequence[Group] = ()
    #: the specs of all services, including unselected ones; without `kept` and `groups`
    whole: compose.StackSpecs | None = None
    #: the mount paths whose anonymous volumes get a name
    kept: Paths = field(default_factory=dict)
    #: each slot's node, overriding `groups`; empty for a slot that the leader binds by itself
    homes: Mapping[tuple[str, int], str] = field(default_factory=dict)
    #: the mount paths whose existing anonymous volume is adopted, now or earlier
    adopted: Paths = field(default_factory=dict)
    #: see `Project.root`
    root: Path | None = None

    @property
    def has_builds(self) -> bool:
        """Whether one of its services has an image to build."""
        return any("build" in service for service in self.files.loaded.written["services"].values())

    def specs(self, loaded: compose.Loaded) -> compose.StackSpecs:
        """The specs of `files.loaded`, or of that with other images.  Raises ComposeError."""

        def read(file: str, kind: str) -> bytes:
            return self.files.data.get(file) or payload_data(confine(self.root, file), kind)

        specs = add_mounts(compose.specs(loaded, self.stack, read_data=read), self.kept)
        return tied(label_adopted(specs, self.adopted), self.groups)

    def lines(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        for name, service in self.files.loaded.written["services"].items():
            if "build" in service:
                yield f"{name} is built here, and changes too if its sources have changed"
        yield from self.files.lines
        for group in self.groups:
            names = [name.removeprefix(f"{self.stack}_") for name in group.services]
            verb = "stay together" if names[1:] else "stays"
            node = self.swarm.names({group.node_id}) if group.node_id else "one node"
            yield f"{', '.join(names)} {verb} on {node}, with {', '.join(group.data)}"

    def warnings(self) -> Iterator[str]:
        """Yield warnings about nodes whose volumes are unknown, and about lost data."""
        is_new = any(group.node_id not in self.swarm.homes(group.owner) for group in self.groups)
        if is_new:
            for node in self.swarm.volumes()["Missing"]:
                yield f"Volumes on {node['Hostname'] or node['NodeID']} are not considered: {node['Error']}"
        if homeless := [group for group in self.groups if not group.node_id]:
            yield from self._describe_losses(homeless)

    def _describe_losses(self, homeless: Sequence[Group]) -> Iterator[str]:
        owners = {group.owner for group in homeless}
        for slot in self.swarm.volumes().get("LostSlots", ()):
            if (service := slot.rpartition(".")[0]) in owners:
                yield (
                    f"{slot} has lost the node with its data, and starts empty unless it waits for "
                    f"a restore: see `swarmd service explain {service}`"
                )
            elif service.startswith(f"{self.stack}_"):
                yield (
                    f"{slot} has lost the node with its data. If you have renamed that service, it "
                    "waits for `swarmd volume restore --lost`, or starts empty if it has no backup"
                )

    def set_homes(self, client: Client) -> None:
        """Make the node of each group's data its only home.

        Raises PreconditionError if a home has to change, and the caller may not label nodes or
        the data has left that node since the plan.
        """
        homes = {(group.owner, 1): group.node_id for group in self.groups} | dict(self.homes)
        for (owner, slot), home in homes.items():
            if home and len(self.swarm.nodes) > 1:
                self._set_home(client, owner, home_label(owner, slot), home)

    def _add_home(self, owner: str, label: str, node: api.Node) -> api.NodeSpec:
        """The node's spec with the label.  A move changes the node, so none can slip past the check."""
        labels, planned = node["Spec"]["Labels"], self.swarm.nodes[node["ID"]]["Spec"]["Labels"]
        for name in (name for group in self.groups if group.owner == owner for name in group.data):
            if old_copy_label(name) in labels.keys() - planned.keys():
                error = PreconditionError(f"volume {name} has moved to another node meanwhile")
                raise error.with_code(ErrorCode.PLAN_OUTDATED)
        return {**node["Spec"], "Labels": labels | {label: "yes"}}

    def _set_home(self, client: Client, owner: str, label: str, home: str) -> None:
        homes = self.swarm.labelled(label.__eq__)
        try:
            if home not in homes:
                _update_node(client, home, functools.partial(self._add_home, owner, label))
            for node_id in sorted(homes - {home}):
                relabel(client, node_id, remove=[label])
        except ApiError as error:
            if error.status != HTTPStatus.FORBIDDEN:
                raise
            raise PreconditionError(
                f"{owner} has its data on {self.swarm.names({home})}, and you may not "
                f"label nodes: ask an administrator to give the label {label}=yes to that node alone"
            ) from error


def relabel(
    client: Client, node_id: str, *, add: Sequence[str] = (), remove: Sequence[str]
) -> None:
    """Remove home labels of a node, and then add some."""

    def make_spec(node: api.Node) -> api.NodeSpec:
        labels = {key: text for key, text in node["Spec"]["Labels"].items() if key not in remove}
        return {**node["Spec"], "Labels": labels | dict.fromkeys(add, "yes")}

    _update_node(client, node_id, make_spec)


def _update_node(
    client: Client, node_id: str, make_spec: Callable[[api.Node], api.NodeSpec]
) -> None:
    update_node(client, node_id, lambda node: dict(make_spec(cast("api.Node", node))))


def unbuilt(project: Project, loaded: compose.Loaded, swarm: Swarm) -> compose.Loaded:
    """Give each service with `build` its deployed image or a placeholder, for planning.

    Raises ComposeError for a `build` that cannot work.
    """
    wanted = recipes(loaded, str(project.folder), node_platforms(swarm.nodes.values()))
    names = {}
    for recipe in wanted:
        labels = swarm.services.get(name_in(project.name, recipe.service), {}).get("Labels", {})
        placeholder = built_name(
            project.name, recipe.service, architecture_of(recipe.platform), NOT_BUILT
        )
        is_built = labels.get(IMAGE_LABEL, "").startswith(BUILT)
        names[recipe.service] = labels[IMAGE_LABEL] if is_built else placeholder
    return with_images(loaded, names, [name for recipe in wanted for name in recipe.secrets])


def plan_data(
    project: Project, loaded: compose.Loaded, swarm: Swarm, names: Collection[str] = ()
) -> DataPlan:
    """Decide on the mounts of a project in which each service has an image.  Raises ComposeError.

    With `names` only those services are deployed, but each stays with the data of all.
    """
    grants = [node.get("Description", {}).get("Grants", []) for node in swarm.nodes.values()]
    selected = compose.within_grants(only(loaded, names) if names else loaded, lambda: grants)
    _check_dependencies(project.name, selected, loaded, swarm)
    uses = find_uses(loaded)
    for mounted in uses:
        confine(project.root, mounted)

    @functools.cache
    def read_mount(mounted: str) -> list[LocalFile] | None:
        return local_files(project.folder, mounted, find_covered(uses[mounted]))

    has_volume = functools.partial(_has_data_directory, project.name, swarm)
    chooser = FolderChooser(
        project.name, swarm, read_mount, has_volume, os.path.isfile, project.is_private
    )
    folders = list(chooser.choose(loaded))

    def make_plan(source: compose.Loaded) -> DataPlan:
        files = carried(source, project.name, read_mount, has_volume, folders, project.is_private)
        kept = keep_finder_files(files.loaded, project.name, swarm.services)
        kept = convert_private_configs(kept, project.is_private)
        return DataPlan(project.name, swarm, replace(files, loaded=kept), root=project.root)

    plan, chosen = (
        make_plan(selected),
        {name_in(project.name, name) for name in selected.model["services"]},
    )
    whole = plan if selected.left_out == loaded.left_out else make_plan(loaded)
    specs = whole.specs(whole.files.loaded)
    return replace(plan, groups=groups(specs, swarm, chosen), whole=specs)


def _has_data_directory(stack: str, swarm: Swarm, volume: str) -> bool:
    """Whether the volume exists.  Raises PreconditionError if a silent node may have it.

    Only `up` makes such a volume, so it can only be at the home of a service that was removed.
    """
    if swarm.has_volume(volume):
        return True
    former_homes = swarm.labelled(
        lambda label: (
            home_service(label).startswith(f"{stack}_")
            and home_service(label) not in swarm.services
        )
    )
    if problem := swarm.explain_doubt(volume, former_homes):
        raise PreconditionError(problem).with_code(swarm.classify_doubt(former_homes))
    return False


def _check_dependencies(
    stack: str, selected: compose.Loaded, whole: compose.Loaded, swarm: Swarm
) -> None:
    """Refuse a selection that needs a service, or its image, that is not selected or deployed."""
    services = whole.model["services"]
    for other in sorted(services.keys() - selected.model["services"].keys()):
        if name_in(stack, other) in swarm.services:
            continue
        for name, service in selected.model["services"].items():
            shares_image = (
                "build" in services[other] and service.get("image") == services[other]["image"]
            )
            if shares_image or other in awaited(service):
                needed = f"the image of {other}" if shares_image else other
                raise PreconditionError(
                    f"{name} needs {needed}, which is not deployed: name {other} too"
                )


def check_builds(project: Project, plan: DataPlan) -> None:
    """Raises ComposeError if a build of the plan lacks its sources."""
    platforms = node_platforms(plan.swarm.nodes.values())
    for recipe in recipes(plan.files.loaded, str(project.folder), platforms):
        check_sources(recipe)


def unnamed_volumes(client: Client, specs: compose.StackSpecs) -> Iterator[str]:
    """A warning for each service that runs with a volume which only its image declares."""
    listed = cast("api.VolumeList", client.find("/swarmd/volumes") or {}).get("Volumes", ())
    tasks = (name for volume in listed if volume["IsAnonymous"] for name in volume["UsedBy"])
    for name in sorted({task.rpartition(".")[0] for task in tasks} & specs.services.keys()):
        yield (
            f"{name} has a volume without a name, and its next task gets an empty one. If it keeps "
            "data there, mount a named volume at the path that its image declares"
        )


def addresses(client: Client, stack: str) -> Iterator[tuple[str, str]]:
    """Each route and published port of the stack that can answer, with its service."""
    find_hosts = functools.cache(lambda: _find_node_addresses(client))
    for service in sorted(
        _list_serving(client, stack), key=lambda service: service["Spec"]["Name"]
    ):
        name, labels = service["Spec"]["Name"].removeprefix(f"{stack}_"), service["Spec"]["Labels"]
        for route in option(labels, ROUTE) or ():
            yield name, f"https://{route.address}"
        allocated = service.get("Endpoint", {}).get("Ports", ())
        requested = service["Spec"].get("EndpointSpec", {}).get("Ports", ())
        taken = set(map(key_of, requested))
        for port in cast("list[api.Port]", from_label(requested, labels)):
            chosen = (
                candidate.get("PublishedPort")
                for candidate in allocated
                if candidate["TargetPort"] == port["TargetPort"] and key_of(candidate) not in taken
            )
            number = port.get("PublishedPort") or next(chosen, None)
            formatted = (_format_address(port, number, host) for host in find_hosts())
            for address in dict.fromkeys(formatted):
                yield name, address


def _list_serving(client: Client, stack: str) -> Iterator[api.Service]:
    """The services that run a task, or that a connection wakes."""

    @functools.cache
    def list_stopped() -> set[str]:
        progress = cast("answers.Progress | None", fetch_progress(client, stack))
        verdicts = progress["Services"] if progress else []
        return {verdict["ID"] for verdict in verdicts if verdict.get("IsStopped")}

    query = {"status": "true", **filters({"label": [f"{NAMESPACE_LABEL}={stack}"]})}
    for service in cast("list[api.Service]", client.list("/services", query)):
        if service["ServiceStatus"]["RunningTasks"] or (
            is_autoscaled(service["Spec"]["Labels"]) and service["ID"] not in list_stopped()
        ):
            yield service


def _find_node_addresses(client: Client) -> list[str]:
    """Return the node's address, and the one that ssh uses: on a cloud the first is private."""
    advertised = client.get("/info", {"only": "swarm"})["Swarm"].get("NodeAddr") or "NODE"
    host = resolve_host(client.host)
    by_ssh = ssh.find_address(host) if host.startswith("ssh://") else ""
    return [advertised, by_ssh] if by_ssh else [advertised]


def _format_address(port: api.Port, number: int | None, host: str) -> str:
    target = f"{port['TargetPort']}/{port['Protocol']}"
    if port.get("PublishMode") == "host":
        where = f"{bracketed(port['HostIP'])}:" if "HostIP" in port else "port "
        return f"{where}{number or 'of the engine'} on the node of each task → {target}"
    where = " on each node" if "HostIP" in port else ""
    return f"{bracketed(port.get('HostIP', host))}:{number or '?'}{where} → {target}"
