"""Decides where a hand-back puts each volume, and what the user has to know first.  Pure.

A *hand-back* returns a project from the swarm to Docker Compose, and so reverses a *take-over*.  A
`Site` describes Compose's containers on one node.  A *slot* is one replica, and its *home* is the
node with its data.

A volume goes to whatever Compose's container of the same service mounts at the same path.  If there
is no such mount, as after a rename, the volume goes to where the take-over got it from.
"""

import posixpath
from collections.abc import Iterator, Mapping

from swarmd.errors import PreconditionError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.project import TAKEN_FROM_LABEL, short_name
from swarmd.model.ids import NodeID, ServiceID, TaskID, Version, id_from
from swarmd.model.names import BUILT, NAMESPACE_LABEL, short_image
from swarmd.model.node import Node
from swarmd.model.settings import is_one_off, is_sticky
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.folders import FILE_SUFFIX
from swarmd.model.storage.handover import Return, Site, Taken, hash_variable, needs_replacement
from swarmd.model.storage.operation import Action, Operation, SlotVolume
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.storage_steps import advise_handing_back
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.writers import (
    advise_stopping_compose,
    describe_source,
    is_system_path,
    is_within,
)
from swarmd.model.task import Task
from swarmd.ports.compose import ComposeContainer
from swarmd.store.data_location import whereabouts
from swarmd.store.homes import homes_of
from swarmd.store.old_copies import expand_source
from swarmd.store.view import View
from swarmd.store.volume_records import (
    find_current_node,
    has_open_loss,
    list_kept_mounts,
    list_rivals,
    make_home_label,
)
from swarmd.volumes.lookups import name_of
from swarmd.volumes.take_over.installation import group_by_start_order
from swarmd.wire.container import hostname_of

_SAVE_BEFORE_RECREATING = (
    "save any files that Compose's old containers have outside volumes, and put back any `ports` "
    "that a route has replaced"
)


def advise_new_containers(host: str, stack: str = "") -> str:
    """Say how to hand a project back to new containers, instead of those from before its take-over."""
    return str(Advice("", [_advise_recreating(host, stack)]))


def _advise_recreating(host: str, stack: str, *, builds: bool = False) -> NextStep:
    """Return the way to new containers.  Without `host`, any node that has Compose will do."""
    project = ("-p", stack) if stack else ()
    args = ("docker", "compose", *project, "up", "--no-start", "--force-recreate")
    inputs = "sources" if builds else "files and images, which you pull or build first"
    purpose = f"create containers in the project's folder from the current {inputs}"
    if not host:
        purpose += ", on a node that has Compose"
    create = NextStep(
        purpose,
        (*args, "--build") if builds else args,
        "the old containers' files outside of volumes are deleted",
        loses_data=True,
        host=host,
    )
    hand_back = advise_handing_back(stack, "hand it back")
    afterwards = (create,) if builds else (create, hand_back)
    return chain_steps(NextStep(_SAVE_BEFORE_RECREATING), *afterwards)


def _advise_new_builds(host: str, stack: str) -> str:
    """Say how to hand a project with built images back to new containers.

    No container of Compose is known to have the swarm's build, so the question about it remains.
    """
    way = Advice("", [_advise_recreating(host, stack, builds=True)])
    return f"{way}. The warning about builds stays even then, because they cannot be compared"


def choose_host(view: View, stack: str, sites: Mapping[NodeID, Site]) -> Node:
    """Return the node on which Compose is to run the project.  Raises PreconditionError."""
    found = [node for node in view.nodes().values() if sites.get(node.id, Site()).containers]
    chosen = [node for node in found if sites[node.id].is_origin] or found
    if len(chosen) > 1:
        raise PreconditionError(
            f"Docker Compose has {stack} on {' and '.join(map(name_of, chosen))}: remove its "
            "containers where it is not to run"
        )
    if chosen:
        return chosen[0]
    silent = [name_of(node) for node in view.nodes().values() if node.id not in sites]
    steps = [_advise_recreating("", stack)]
    if silent:
        steps.insert(0, NextStep(f"start swarmd on {' or '.join(silent)}, if they are there"))
    cause = f"no node has containers of Docker Compose for {stack}"
    raise PreconditionError(cause).with_steps(*steps)


def _list_specs(view: View, stack: str) -> list[ServiceSpec]:
    """Return the specs of the stack's services, or after a `down` those that it had last."""
    specs = [
        spec for spec in map(view.spec, view.services_in(stack)) if not is_one_off(spec.labels)
    ]
    if specs:
        return specs
    versions = [item for item in view.stack_objects(stack).values() if item.kind == "service"]
    versions.sort(key=lambda item: item.number)
    last = {item.name: item.service.spec for item in versions if item.service}
    deployed_at = max((item.number for item in versions if item.service), default=0)
    return [last[item.name] for item in versions if item.number > deployed_at and item.name in last]


def _has_image_of(container: ComposeContainer, image: str) -> bool:
    digests = {digest.partition("@")[2] for digest in container.repo_digests}
    return image.rpartition("@")[2] in {container.image_id, *digests}


def _list_unmounted_files(spec: ServiceSpec, container: ComposeContainer) -> list[str]:
    """List the paths of the secrets and configs that the container does not mount.

    Compose copies a secret or config without a file into the container.
    """
    container_spec = spec.task_template.container_spec
    assert container_spec is not None
    paths = [
        posixpath.join("/run/secrets", item.file.name)
        for item in container_spec.secrets
        if item.file
    ]
    paths += [posixpath.join("/", item.file.name) for item in container_spec.configs if item.file]
    return [
        path
        for path in paths
        if not any(is_within(path, mount.target) for mount in container.mounts)
    ]


class ReturnPlan:
    """The plan of a hand-back.  The constructor raises PreconditionError for what cannot work.

    Attributes:
        questions: what the user has to accept.
        alternative: how to avoid the questions about outdated containers.
    """

    def __init__(self, view: View, stack: str, host: Node, site: Site, run: str) -> None:
        self._view = view
        self._stack = stack
        self._host = host
        self._site = site
        self._run = run
        self._specs = _list_specs(view, stack)
        self._host_name = name_of(host)
        self.questions: list[str] = []
        self._lines: list[str] = []
        self.hostnames: dict[str, str] = {}
        self._returns: dict[str, Return] = {}
        #: the volumes that the tasks write to
        self._mounted_volumes: set[str] = set()
        self._bind_sources = {
            posixpath.normpath(mount.source)
            for spec in self._specs
            for mount in list_data_mounts(spec)
            if mount.type == "bind"
        }
        self._check_site()
        for spec in self._specs:
            self._add_service(spec)
        has_differences = bool(self.questions)
        self._add_by_origin()
        self.returns = tuple(self._returns.values())
        self._check_returns()
        self.questions += (*self._ask_about_data(), *self._ask_about_containers())
        self.questions = list(dict.fromkeys(self.questions))
        has_builds = any(spec.image.startswith(BUILT) for spec in self._specs)
        advise = _advise_new_builds if has_builds else advise_new_containers
        self.alternative = advise(self._host_name, stack) if has_differences else ""

    def _make_refusal(self, text: str) -> PreconditionError:
        return PreconditionError(f"{self._stack} is not handed back to {self._host_name}: {text}")

    def _make_container_refusal(self, cause: str) -> PreconditionError:
        return self._make_refusal(cause).with_steps(
            _advise_recreating(self._host_name, self._stack)
        )

    def _check_site(self) -> None:
        if self._site.problem:
            raise self._make_container_refusal(self._site.problem)
        if not (self._specs or self._site.is_origin):
            raise self._make_refusal("the swarm has no such project: see `swarmd stack ls`")
        for container in self._site.containers:
            if container.is_running:
                stop = advise_stopping_compose(self._stack, self._host_name)
                if container.is_one_off:  # `docker compose stop` skips these
                    args = ("docker", "stop", container.name)
                    stop = NextStep(f"stop {container.name}", args, host=self._host_name)
                raise self._make_refusal(f"{container.name} runs there").with_steps(stop)
        networks = {self._view.id_by_name("network", name): name for name in self._site.networks}
        for spec in self._list_foreign_specs():
            for attachment in spec.task_template.networks:
                if name := networks.get(attachment.target):
                    raise self._make_refusal(
                        f"{spec.name} uses its network {name}: take it out of that"
                    )

    def _list_foreign_specs(self) -> list[ServiceSpec]:
        specs = map(self._view.spec, self._view.services().values())
        return [spec for spec in specs if spec.labels.get(NAMESPACE_LABEL) != self._stack]

    def _add_service(self, spec: ServiceSpec) -> None:
        name = short_name(spec)
        service_containers = (
            candidate
            for candidate in self._site.containers
            if candidate.service == name and not candidate.is_one_off
        )
        containers = dict(
            enumerate(sorted(service_containers, key=lambda container: container.number), 1)
        )
        assert spec.task_template.container_spec is not None
        image = spec.task_template.container_spec.image
        if not containers:
            self.questions.append(f"Compose has no container for {name}, which will not run")
        elif not _has_image_of(containers[1], image):
            self.questions.append(
                f"{name} has {short_image(image)} in the swarm. Compose's container is not known to "
                f"have that build: its {short_image(containers[1].image)} may be older than the data"
            )
        for slot in range(1, max(spec.replicas, 1) + 1):
            for mount in list_data_mounts(spec):
                self._add_mount(spec, slot, mount, containers.get(slot))
        for container in containers.values():
            self._compare_settings(spec, container)
        if options_of(spec).post_start:
            self.questions.append(f"Compose's {name} starts without its post_start hooks")

    def _compare_settings(self, spec: ServiceSpec, container: ComposeContainer) -> None:
        if names := self._list_other_variables(spec, container):
            self.questions.append(f"{container.name} lacks the swarm's value of {', '.join(names)}")
        if any(mount.is_in_container for mount in container.mounts):
            self._lines.append(
                f"give {container.service} a volume in its file before Compose recreates it, or it starts empty"
            )
        if not container.has_run or needs_replacement(container, self.hostnames):
            for path in _list_unmounted_files(spec, container):
                self.questions.append(
                    f"{container.name} may lack {path} until Compose itself creates it again"
                )

    def _list_other_variables(self, spec: ServiceSpec, container: ComposeContainer) -> list[str]:
        container_spec = spec.task_template.container_spec
        compose_hashes = self._site.variables.get(container.name)
        if container_spec is None or compose_hashes is None:
            return []
        plain = (item for item in container_spec.env if "=" in item and "{{" not in item)
        return [
            item.partition("=")[0] for item in plain if hash_variable(item) not in compose_hashes
        ]

    def _add_mount(
        self, spec: ServiceSpec, slot: int, mount: Mount, container: ComposeContainer | None
    ) -> None:
        node = self._find_node(spec, slot)
        if (
            mount.type == "bind"
            and node
            and node != self._host
            and not is_system_path(mount.source)
        ):
            self.questions.append(f"{mount.source} on {name_of(node)} does not come along")
        if container and container.has_default_hostname and not is_system_path(mount.source):
            task = Task(id=TaskID(""), service_id=ServiceID(""), spec_version=Version(0), slot=slot)
            if spec.mode.replicated and (hostname := hostname_of(task, spec, node or self._host)):
                self.hostnames[container.name] = hostname
        if all(kept.source != mount.source for kept in list_kept_mounts(spec)):
            return
        volume = expand_source(mount.source, spec, ServiceID(""), slot, node or self._host)
        self._mounted_volumes.add(volume)
        if container is None:
            return
        subpath = mount.volume_options.subpath if mount.volume_options else ""
        file_name = subpath if volume.endswith(FILE_SUFFIX) else ""
        for compose_mount in container.mounts:
            is_whole = bool(file_name) or not subpath or compose_mount.source == volume
            if (
                compose_mount.target == posixpath.normpath(mount.target)
                and compose_mount.is_writable
                and is_whole
            ):
                self._add_return(volume, compose_mount.source, file_name, node)

    def _find_node(self, spec: ServiceSpec, slot: int) -> Node | None:
        """Return the slot's home, or else the one node on which it has run."""
        if is_sticky(spec.labels):
            nodes = {node.id for node in homes_of(self._view, make_home_label(spec, slot))}
        else:
            tasks = self._view.tasks_of(
                ServiceID(self._view.id_by_name("service", spec.name) or "")
            )
            nodes = {task.node_id for task in tasks.values() if task.running_at}
        return self._view.node(nodes.pop()) if len(nodes) == 1 else None

    def _add_by_origin(self) -> None:
        """Add the volumes that return to where the take-over got them from.

        A volume of another stack is never added just because a node has named it.
        """
        for source, destination in self._site.destinations.items():
            taken = self._site.taken.get(source) or Taken(destination=destination, volume=source)
            volume = taken.volume
            returned = {item.volume for item in self._returns.values()}
            if volume in returned or destination in self._returns or source in self._bind_sources:
                continue
            if volume not in self._mounted_volumes:
                if all(record.stack != self._stack for record in self._view.volumes_named(volume)):
                    continue
                self.questions.append(f"No service mounts volume {volume}, so its data may be old")
                self._mounted_volumes.add(volume)
            self._add_return(volume, source, taken.file_name, None)

    def _find_record(self, volume: str, home: Node | None) -> VolumeRecord | None:
        view = self._view
        records = self._view.volumes_named(volume)
        at_home = [record for record in records if home and home.id in record.node_ids]
        records = (
            at_home
            or [candidate for candidate in records if candidate.stack == self._stack]
            or list(records)
        )
        if not records:
            return None
        record, *others = records
        is_lost = record.condition.blocks_starts or has_open_loss(view, record)
        is_in_doubt = any(whereabouts(view, label).is_in_doubt for label in record.homes)
        if others or is_lost or is_in_doubt or list_rivals(view, record) or record.requested_node:
            cause = f"the current copy of volume {volume} is missing or in doubt"
            raise self._make_refusal(cause).with_steps(_advise_on_doubt(view, self._stack))
        if record.condition is Condition.CHOSEN:  # after an accepted loss, no volume exists yet
            start = NextStep("start the project first", ("swarmd", "-p", self._stack, "start"))
            cause = f"no task has used volume {volume} since its copy was chosen"
            raise self._make_refusal(cause).with_steps(start)
        return record

    def _add_return(self, volume: str, source: str, file_name: str, home: Node | None) -> None:
        record = self._find_record(volume, home)
        destination = self._site.destinations[source]
        if record and record.condition is Condition.UNCHECKED and source == volume:
            self._mounted_volumes.discard(volume)  # its driver has the files
            return
        node = find_current_node(self._view, record) if record else home
        if not (node and destination):
            return
        is_stamped = record and record.condition is Condition.STAMPED
        move = Operation(
            action=Action.MOVE,
            service=self._stack,
            slot=1,
            run=id_from("return", self._run, volume),
            queued_at=0,
            since=0,
            source=node.id,
            node_id=self._host.id,
            volumes=(SlotVolume(name=volume),),
            sharers=tuple(spec.name for spec in self._specs),
            source_stamps=(record.expect(node.id).stamp,) if record and is_stamped else (),
        )
        generation = record.generation if record else 0
        item = Return(
            move=move, destination=destination, file_name=file_name, generation=generation
        )
        if self._returns.setdefault(destination, item) != item:
            raise self._make_container_refusal(
                f"two volumes would go to {describe_source(destination)}"
            )

    def _check_returns(self) -> None:
        volumes = [item.volume for item in self.returns]
        for item in self.returns:
            records = self._view.volumes_named(item.destination)
            is_current = any(record.node_id == self._host.id for record in records)
            is_other = item.destination != item.volume and item.destination in self._mounted_volumes
            if volumes.count(item.volume) > 1 or is_other or (is_current and not item.is_in_place):
                raise self._make_container_refusal(
                    f"the mounts of volume {item.volume} have changed since Compose ran"
                )

    def _ask_about_data(self) -> Iterator[str]:
        recorded = {taken.destination for taken in self._site.taken.values()}
        copied = [item for item in self.returns if not item.is_in_place]
        for item in copied:
            if item.destination.startswith("/") and item.destination not in recorded:
                yield f"{item.destination} is replaced, although no take-over has recorded that path"
            if file := self._site.changed.get(item.destination):
                # The question does not name the file, so that it stays the same while the user
                # reads it.
                self._lines.append(f"{file} may have changed since the take-over")
                yield (
                    f"{item.destination} has changes on {self._host_name}. Those that no `swarmd up` has "
                    "sent will be only in what is set aside"
                )
            for path in sorted(self._bind_sources):
                if is_within(path, item.destination):
                    yield f"{path} is set aside with the folder around it: move it back afterwards"
        if copied and self._site.has_run_again:
            yield "Compose has run since the take-over: what it wrote is set aside"
        for volume in sorted(self._mounted_volumes - {item.volume for item in self.returns}):
            yield f"The data of volume {volume} does not come along: it stays in the swarm"

    def _ask_about_containers(self) -> Iterator[str]:
        for spec in self._specs:
            if (origin := spec.labels.get(TAKEN_FROM_LABEL, self._host_name)) != self._host_name:
                yield f"The project came from {origin}, not from {self._host_name}"
        for container in self._site.containers:
            for mount in container.mounts:
                destination = self._site.destinations[mount.source]
                is_served = any(is_within(destination, other) for other in self._returns)
                if (
                    mount.is_writable
                    and destination
                    and not (is_served or mount.source in self._bind_sources)
                ):
                    yield f"{mount.target} of {container.name} gets nothing from the swarm, and stays as it is"
            if (
                container.has_run
                and self.hostnames.get(container.name, container.hostname) != container.hostname
            ):
                yield (
                    f"{container.name} is created anew, with its task's host name and without its "
                    "files outside volumes"
                )

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        yield from self._lines
        titles = {
            self._site.destinations[mount.source]: f"{mount.target} of {container.name}"
            for container in self._site.containers
            for mount in container.mounts
            if mount.is_anonymous
        }
        for item in self.returns:
            title = titles.get(item.destination) or describe_source(item.destination)
            if item.is_in_place:
                yield f"{title} stays in use"
            else:
                node = self._view.nodes()[item.move.source]
                yield f"{title} gets the data of volume {item.volume} on {name_of(node)}"
        yield f"Compose's containers start with their own settings and {self._host_name}'s read-only files"
        shared = {
            attachment.target for spec in self._specs for attachment in spec.task_template.networks
        }
        if any(
            attachment.target in shared
            for spec in self._list_foreign_specs()
            for attachment in spec.task_template.networks
        ):
            yield (
                "a proxy that needs its upstreams' names to start, as nginx does, may fail while one "
                f"runs on another node than {self._host_name}: hand those back first"
            )

    def group_services(self) -> tuple[tuple[str, ...], ...]:
        """Return the services to stop in groups, dependents first."""
        groups = reversed(group_by_start_order(self._site.containers))
        ranks = {
            f"{self._stack}_{container.service}": rank
            for rank, group in enumerate(groups)
            for container in group
        }
        names = sorted(
            service.name
            for service in self._view.services_in(self._stack)
            if not service.is_stopped
        )
        return tuple(
            tuple(name for name in names if ranks.get(name, 0) == rank)
            for rank in sorted({ranks.get(name, 0) for name in names})
        )


def _advise_on_doubt(view: View, stack: str) -> NextStep:
    """Advise on a volume in doubt.

    `swarmd status` locates its data only while a service needs it.
    """
    if view.services_in(stack):
        return NextStep("see what to do", ("swarmd", "status"))
    return NextStep("deploy the project first, in its folder", ("swarmd", "up"))
