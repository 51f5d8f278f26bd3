"""Adds the images and the data of an installation of Docker Compose to the plan of `swarmd up`.

In a *take-over*, the swarm stops the project's containers on the host where Compose runs them (the
*origin*), and continues with their images and data.  Each replica (*slot*) that has data gets a
*home*, the node to which it is pinned.  `loaded.written` is the project as its files state it, and
`loaded.model` is the project after its keys were translated for the swarm.
"""

import os
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from swarmd import compose
from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.notes import Remark
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.take_over import Origin, Use
from swarmd.compose.selection import chosen
from swarmd.deploy.planner._builds import replace_builds
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.facts import Facts
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
from swarmd.model.deployment.project import TAKEN_FROM_LABEL
from swarmd.model.names import familiar_image, short_image
from swarmd.model.settings import home_label
from swarmd.model.storage.folders import FINDER_FILE
from swarmd.model.storage.take_over import Copy, Order, Phase
from swarmd.ports.compose import MAX_WRITTEN_DIRECTORIES, ComposeContainer


class TakeOver:
    """The plan of a take-over.  All steps raise SwarmError for what cannot work.

    Attributes:
        loaded: the project with the images that ran.
        swarm: the swarm as it will be once the data has arrived.
    """

    def __init__(
        self,
        origin: Origin,
        loaded: compose.Loaded,
        swarm: Swarm,
        is_published: Callable[[str], object],
    ) -> None:
        origin = origin.apply_read_only(loaded)
        self.origin = origin
        self._current_swarm = swarm
        #: whether an earlier attempt has handed the data over, and only the deployment is left
        self.is_resumed = origin.installation.phase.is_committed
        #: the short names of the services that have containers under Compose
        self._service_names = [
            name for name in loaded.model["services"] if origin.list_replicas(name)
        ]
        self._check_preconditions(loaded)
        #: each service's image label, with which the next `up` compares the image in the files
        self._image_labels: dict[str, str] = {}
        self._lines: list[str] = []
        #: each mount of a container of Compose, with the order to copy its data to a volume
        self._copies: list[tuple[Use, Copy]] = []
        #: (service, slot) → the id of the node that becomes the slot's home
        self._homes: dict[tuple[str, int], str] = {}
        self.networks: list[str] = []
        images = {
            name: self._choose_image(loaded, name, is_published) for name in self._service_names
        }
        self.loaded = replace_builds(loaded, images)
        #: the volumes whose files come from Compose, and not from the project
        self.adopted = set() if swarm.services else origin.name_volumes(loaded)
        self.swarm = swarm if self.is_resumed else origin.assume_taken_over(loaded, swarm)

    def _check_preconditions(self, loaded: compose.Loaded) -> None:
        origin = self.origin
        services = self._current_swarm.services
        deployed = [name for name in self._service_names if name_in(origin.stack, name) in services]
        if origin.installation.phase is Phase.DEPLOYED and deployed != self._service_names:
            raise PreconditionError(f"{origin.stack} was taken over already: leave out --take-over")
        if self.is_resumed:
            return
        if services:
            raise origin.refuse("the swarm has a stack of that name").with_steps(
                NextStep("if the swarm has the data that counts, leave out --take-over"),
                NextStep(
                    "remove that stack first, if Compose has the data that counts",
                    ("swarmd", "stack", "rm", origin.stack),
                    "its services stop, and all volumes stay",
                ),
            )
        if self._current_swarm.nodes[origin.node_id]["Spec"]["Availability"] != "active":
            node = self._current_swarm.name_argument(origin.node_id)
            args = ("swarmd", "node", "update", "--availability", "active", node)
            raise origin.refuse("that node takes no tasks").with_steps(
                NextStep(f"let {origin.host} take tasks again", args)
            )
        origin.check_containers(loaded)
        if not self._service_names:
            raise origin.refuse(
                "the files define none of its services: name its Compose files with --file"
            )
        origin.check_uploads(loaded, _has_content)

    def _choose_image(
        self, loaded: compose.Loaded, name: str, is_published: Callable[[str], object]
    ) -> str:
        """Return the image that the service ran under Compose: by digest if published, else by id."""
        full_name = name_in(self.origin.stack, name)
        container = self.origin.list_replicas(name)[0]
        if deployed := self._current_swarm.services.get(full_name):
            self._image_labels[full_name] = deployed["Labels"][IMAGE_LABEL]
            return deployed["TaskTemplate"]["ContainerSpec"]["Image"]
        if not container.image_id:
            raise self.origin.refuse(
                f"the engine no longer has the image of {container.name}: {_advise_recreation(container)}"
            )
        written = loaded.written["services"][name]
        if "build" in written:
            image = container.image_id
            note = "; the next `up` builds it"
        else:
            references = (
                _list_references(container) if written.get("pull_policy") != "never" else ()
            )
            image = next(filter(is_published, references), container.image_id)
            self._image_labels[full_name] = container.image
            is_edited = written.get("image") != container.image
            note = f"; the next `up` deploys {written.get('image')}" if is_edited else ""
        short_id = image.rpartition(":")[2][:12]
        line = f"{name} keeps the image that ran ({short_image(container.image)}, {short_id}){note}"
        self._lines.append(line if note else Remark(line, "keeps the image that ran", name))
        return image

    @property
    def anonymous_targets(self) -> dict[str, tuple[str, ...]]:
        """The mount paths of the containers' anonymous volumes, by short service name."""
        return {
            name: tuple(
                mount.target
                for mount in self.origin.list_replicas(name)[0].mounts
                if mount.is_anonymous
            )
            for name in self._service_names
            if name_in(self.origin.stack, name) not in self._current_swarm.services
        }

    @property
    def filled(self) -> set[str]:
        """The target volumes of the copies.  The set is empty until `complete` has been called."""
        return {copy.volume for _, copy in self._copies}

    def complete(self, specs: compose.StackSpecs) -> compose.StackSpecs:
        """Plan the copies for these specs, and return the specs as they are sent."""
        services = dict(specs.services)
        if not self.is_resumed:
            self._copies = self.origin.plan_copies(services, self._current_swarm)
            self._homes = self.origin.plan_homes(services)
            self.networks = self.origin.plan_networks(specs.networks)
        for name, image in self._image_labels.items():
            labels = services[name]["Labels"] | {IMAGE_LABEL: image}
            services[name] = {**services[name], "Labels": labels}
        return replace(specs, services=services)

    def add_homes(self, data: DataPlan) -> DataPlan:
        """Return the data plan with the homes that the take-over creates.

        `self.swarm` assumes that these homes exist already, so a plan that was made for it would
        not write them.
        """
        return replace(data, swarm=self._current_swarm, homes={**data.homes, **self._homes})

    def list_homes(self, data: DataPlan) -> dict[str, str]:
        """Return the node of each home label, for the leader."""
        homes = {(group.owner, 1): group.node_id for group in data.groups}
        homes |= self.add_homes(data).homes
        return {home_label(*slot): node_id for slot, node_id in homes.items() if node_id}

    def _find_diverged_copies(self) -> dict[str, set[str]]:
        """Return, by volume, the nodes with a copy that may have writes which Compose lacks."""
        diverged = {
            copy.volume: self.origin.find_rivals(use, copy.volume, self._current_swarm)
            for use, copy in self._copies
        }
        return {volume: nodes for volume, nodes in diverged.items() if nodes}

    def describe_conflict(self) -> str:
        """Return the question for the user if both sides may have written, or else ""."""
        if not (diverged := self._find_diverged_copies()):
            return ""
        lines = [
            f"both Compose on {self.origin.host} and the swarm have data of {self.origin.stack}, and each may have writes that the other lacks:",
            *(
                f"  volume {name} on {self._current_swarm.names(nodes)}"
                for name, nodes in diverged.items()
            ),
            "A take-over uses Compose's data, and keeps these volumes as old copies",
        ]
        return "\n".join(map(one_line, lines))

    def advise_choosing_swarm(self) -> NextStep:
        """Return the step that decides the conflict for the swarm's side."""
        swarm = self._current_swarm
        left_behind = self.origin.find_left_behind(self.loaded, swarm, self._service_names)
        return self.origin.advise_choosing_swarm(swarm, left_behind)

    def describe_release(self) -> dict[str, object]:
        """Build the body of the request that marks the swarm's copies of the data as old.

        Return {} if the swarm has no copy and no home that conflicts with the take-over.
        """
        swarm = self._current_swarm
        diverged = self._find_diverged_copies()
        homes = {node_id for slot in self._homes for node_id in swarm.places.find_homes(*slot)}
        has_home_elsewhere = bool(homes - {self.origin.node_id})
        is_lost = any(swarm.is_lost(owner) for owner, _ in self._homes)
        if not (diverged or is_lost or has_home_elsewhere):
            return {}
        return {
            "Volumes": {name: sorted(nodes) for name, nodes in diverged.items()},
            "Shared": [
                copy.volume for use, copy in self._copies if copy.volume == use.mount.source
            ],
            "Homes": [home_label(*slot) for slot in self._homes],
        }

    def make_order(self) -> Order:
        """Build the node's instructions: what to stop, copy and replace."""
        return Order(
            run=os.urandom(12).hex(),
            containers=tuple(container.id for container in self.origin.installation.containers),
            copies=tuple(structs.replace(copy, may_replace=True) for _, copy in self._copies),
            networks=tuple(self.networks),
            dependencies={
                name: tuple(sorted(chosen(self.loaded, [name], with_dependencies=True) - {name}))
                for name in self._service_names
            },
        )

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        if self.is_resumed:
            yield f"Docker Compose on {self.origin.host} has handed its data over already"
        else:
            yield f"Docker Compose's containers on {self.origin.host} are stopped for good, and kept"
        yield from self._lines
        for use, copy in self._copies:
            if copy.volume == use.mount.source:
                line = f"{use.title} stays in use, and a copy is kept as {copy.volume}-before-TIME"
                yield Remark(line, "stays in use, and a copy is kept", use.title)
            else:
                line = f"{use.title} is copied to volume {copy.volume}"
                yield Remark(line, "copied to a volume", use.title)
        yield from (Remark(f"network {name} is replaced by the stack's") for name in self.networks)
        for name in self._service_names:
            if container_name := self.loaded.written["services"][name].get("container_name"):
                yield f"scripts with `docker exec {container_name}` need `swarmd -p {self.origin.stack} exec {name}`"

    def list_warnings(self, specs: compose.StackSpecs) -> Iterator[str]:
        """Yield a warning for each way in which the stack will differ from the installation."""
        services = specs.services
        if not self.is_resumed:
            for name in self._service_names:
                count = len(self.origin.list_replicas(name))
                mode = services[name_in(self.origin.stack, name)]["Mode"]
                if mode.get("Replicated", {}).get("Replicas", count) < count:
                    yield f"{name} has more containers under Compose: to keep that, add --scale {name}={count}"
                yield from filter(None, map(_describe_writes, self.origin.list_replicas(name)))
                if _has_default_traefik_names(
                    self.loaded.model["services"][name].get("labels", {})
                ):
                    yield f"Traefik will call {name} by its task's name. If a rule or a reference relies on the former name, set its router's rule and service by labels first"
                if "pre_stop" in self.loaded.written["services"][name]:
                    yield f"Compose's {name} is stopped without its pre_stop hooks: if it needs them, run `docker compose stop` first"
        for container in self.origin.installation.containers:
            if container.service not in self._service_names and not container.is_one_off:
                yield f"The stopped container {container.name} is not taken over, and keeps its data"


def find_former_specs(
    facts: Facts,
    stack: str,
    loaded: compose.Loaded,
    swarm: Swarm,
    is_published: Callable[[str], object],
) -> dict[str, api.ServiceSpec]:
    """Return the last specs of removed services whose taken-over image is in no registry.

    Such an image is copied between nodes by its id, without its tag.  After `down`, only the stack's
    revisions know which id the tag stood for.
    """
    services = loaded.model["services"]
    tags = {name_in(stack, name): service.get("image", "") for name, service in services.items()}
    missing = tags.keys() - swarm.services.keys()
    if not missing:
        return {}
    return {
        name: spec
        for name, spec in facts.find_last_specs(stack, missing).items()
        if TAKEN_FROM_LABEL in spec["Labels"] and spec["Labels"].get(IMAGE_LABEL) == tags[name]
        if spec["TaskTemplate"]["ContainerSpec"]["Image"].startswith("sha256:")
        if not is_published(tags[name])
    }


def _has_default_traefik_names(labels: Collection[str]) -> bool:
    """Return whether Traefik derives a container's rule or service name by default.

    Traefik derives those defaults from the labels that Compose sets, and tasks lack these labels.
    """
    traefik_labels = [label for label in labels if label.startswith("traefik.")]
    has_rule = any(label.endswith(".rule") for label in traefik_labels)
    return bool(traefik_labels) and not (
        has_rule and any(".services." in label for label in traefik_labels)
    )


def _advise_recreation(container: ComposeContainer) -> str:
    service = container.service
    for mount in container.mounts:
        if mount.is_in_container:
            return (
                f"a new container would lose {mount.target}. So run `docker compose stop {service}` and "
                f"`docker cp --archive {container.name}:{mount.target} ./{service}-data` there, mount "
                "that folder in its place, and let Compose start it again"
            )
    return (
        f"first run `docker compose up --detach --force-recreate --no-deps {service}` there. Files "
        f"outside its volumes are lost then: `docker diff {container.name}` lists them"
    )


def _describe_writes(container: ComposeContainer) -> str:
    """Return the warning for a container's files outside its mounts, or "" if it has none."""
    advice = "If they are data, first copy them into a volume: each task starts without them"
    if (writes := container.writes) is None or writes.error:
        cause = writes.error if writes else "its node did not tell in time"
        return one_line(
            f"It is not known whether {container.name} has files outside volumes ({cause}). {advice}"
        )
    if not (writes.directories and writes.size_bytes):
        return ""
    shown = writes.directories[: MAX_WRITTEN_DIRECTORIES - 1]
    more = " and more" if shown != writes.directories else ""
    return one_line(
        f"{container.name} has up to {size_text(writes.size_bytes)} of files outside volumes, in "
        f"{', '.join(shown)}{more} (see `docker diff {container.name}`). {advice}"
    )


def _list_references(container: ComposeContainer) -> Iterator[str]:
    """Yield the digest references under which a registry may have the container's image."""
    name = container.image.partition("@")[0]
    for repo_digest in container.repo_digests:
        repository, _, digest = repo_digest.partition("@")
        if f"{familiar_image(name)}:".startswith(f"{familiar_image(repository)}:"):
            yield f"{name}@{digest}"


def _has_content(path: str) -> bool:
    try:
        names = (entry.name for entry in Path(path).iterdir())
        return any(not name.startswith(".git") and name != FINDER_FILE for name in names)
    except OSError as error:  # the upload reports any other error
        return not isinstance(error, FileNotFoundError)
