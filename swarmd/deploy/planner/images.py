"""Chooses the image for each tag, so that `--pull` and `pull_policy` mean the same as in Compose.

Compose runs the image that its host has under a tag.  Here the service's nodes play the part of
that host.  Their image is pinned by its digest, so that it stays the same on any other node.  A
service's *home* is the node that has its data.
"""

from collections.abc import Iterator, Mapping, Sequence

from swarmd import compose
from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.relations import name_in
from swarmd.deploy.answers import NodeImage
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.request import PULL_IF_ALLOWED
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.deployment.project import TAKEN_FROM_LABEL
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.names import BUILT, is_mutable, short_image, tag_of, tagged_image
from swarmd.model.settings import prune_threshold, shares_image, updates_image


def read_policies(loaded: compose.Loaded, stack: str, flag: str) -> dict[str, PullPolicy]:
    """Return the pull policy of each service, by its full name.  The flag overrides the files."""
    if flag == PULL_IF_ALLOWED:
        file_policies = read_policies(loaded, stack, "")
        return {
            name: policy if policy is PullPolicy.NEVER else PullPolicy.ALWAYS
            for name, policy in file_policies.items()
        }
    policies_by_value = {policy.value: policy for policy in PullPolicy}
    services = loaded.written["services"]
    return {
        name_in(stack, name): policies_by_value.get(
            flag or str(service.get("pull_policy")), PullPolicy.MISSING
        )
        for name, service in services.items()
    }


class ImagePlanner:
    """The images of a project that come from registries.

    Attributes:
        tags: each such service's reference, as the files have it.
        lookups: the reference to resolve to a digest, by service; `choose` fills it.
    """

    def __init__(
        self,
        facts: Facts,
        plan: DataPlan,
        specs: compose.StackSpecs,
        policies: Mapping[str, PullPolicy],
    ) -> None:
        self.facts = facts
        self._plan = plan
        self.policies = policies
        self.stack = plan.stack
        self.specs = specs.services
        images = {name: tagged_image(_get_image(spec)) for name, spec in self.specs.items()}
        self.tags = {
            name: image
            for name, image in images.items()
            if not image.startswith((BUILT, "sha256:"))
        }
        self.lookups: dict[str, str] = {}
        #: the deployed services that keep an image which was set by hand
        self._with_manual_image: set[str] = set()

    def choose(self, pull: str = "") -> list[str]:
        """Decide which image each tag stands for, and return the lines of the plan.

        `pull` is the flag's value, or empty.
        """
        lines = []
        for name, image in self.tags.items():
            policy = self.policies[name]
            if pull != PullPolicy.ALWAYS and (line := self._keep_manual_image(name, image)):
                lines.append(f"{self.short_name(name)} {line}")
            elif policy is PullPolicy.ALWAYS:
                self.lookups[name] = image
            elif name in self._plan.swarm.former:
                lines.append(f"{self.short_name(name)} {self._choose_by_id(name, image)}")
            elif policy is PullPolicy.MISSING and (followed := self._find_followed_image(name)):
                self.lookups[name] = followed
                lines.append(f"{self.short_name(name)} runs the {image} that it ran last")
            elif policy is PullPolicy.MISSING:
                choose = (
                    self._choose_new_image
                    if self.has_new_image(name)
                    else self._choose_pulled_image
                )
                answers = self.inspect(name, image) if is_mutable(image) else []
                nodes_with_image = [node for node in answers if "ImageID" in node]
                line = choose(name, image, nodes_with_image)
                line = self._avoid_undone_image(name, image, nodes_with_image) or line
                if line:
                    lines.append(f"{self.short_name(name)} {line}")
        return lines

    def _keep_manual_image(self, name: str, image: str) -> str:
        """Keep an image that was set by hand, and return the plan's line, or "" if there is none.

        The service keeps that image until the files name another one, also after `down` if its data
        is still there.  Only a service without data follows a policy that always pulls.
        """
        deployed = self._plan.swarm.services.get(name)
        last_spec = deployed
        if last_spec is None and self._list_homes(name):
            last_spec = self.facts.find_last_specs(self.stack, {name}).get(name)
        labels = self.specs[name]["Labels"]
        if last_spec is None or last_spec["Labels"].get(IMAGE_LABEL) != labels[IMAGE_LABEL]:
            return ""
        last_image = tagged_image(_get_image(last_spec))
        # A take-over adds a digest to the name as the files have it, which may lack a tag.
        file_references = {image, tag_of(image), labels[IMAGE_LABEL]}
        is_from_files = not file_references.isdisjoint((last_image, last_image.partition("@")[0]))
        is_from_take_over = last_image.startswith("sha256:")  # it names images by their ids
        if is_from_files or is_from_take_over:
            return ""
        if self.policies[name] is PullPolicy.ALWAYS and not may_write_data(self.specs[name]):
            return ""
        if deployed:
            self._with_manual_image.add(name)
        else:
            self.lookups[name] = last_image
        return (
            f"keeps {short_image(last_image)}, which was set by hand: write that into the files, "
            f"which still have {short_image(image)}"
        )

    def _avoid_undone_image(self, name: str, image: str, holders: Sequence[NodeImage]) -> str:
        """Keep a service off an image that was undone, and return the plan's line, or "".

        An undo takes a release back, but the tag on the nodes still names that release's image.
        """
        swarm = self._plan.swarm
        chosen_digest = self.lookups.get(name, "").rpartition("@")[2]
        if not chosen_digest and holders and name not in swarm.services:
            chosen_digest = holders[0]["ImageID"]
        if chosen_digest not in swarm.undone_images:
            return ""
        last_spec = swarm.services.get(name) or self.facts.find_last_specs(self.stack, {name}).get(
            name
        )
        if (
            last_spec is None
            or last_spec["Labels"].get(IMAGE_LABEL) != self.specs[name]["Labels"][IMAGE_LABEL]
        ):
            return ""  # the service is new, or the files have changed its image
        if name in swarm.services:
            del self.lookups[name]
        elif "sha256:" in _get_image(last_spec):
            self.lookups[name] = _get_image(last_spec)
        else:
            return f"runs the {image} that was undone, because its former one has no digest"
        return f"keeps its image, because the newer {image} was undone: see --pull always"

    def _find_followed_image(self, name: str) -> str:
        """Return the last image of a removed service that follows its tag, or "".

        The image that the nodes have under that tag may be older.
        """
        labels = self.specs[name]["Labels"]
        if name in self._plan.swarm.services or not updates_image(labels):
            return ""
        last_spec = self.facts.find_last_specs(self.stack, {name}).get(name)
        if last_spec is None or last_spec["Labels"].get(IMAGE_LABEL) != labels[IMAGE_LABEL]:
            return ""
        return _get_image(last_spec) if "@" in _get_image(last_spec) else ""

    def has_new_image(self, name: str) -> bool:
        """Whether the files name another image than at the last deployment."""
        deployed = self._plan.swarm.services.get(name, {}).get("Labels", {})
        return deployed.get(IMAGE_LABEL) != self.specs[name]["Labels"][IMAGE_LABEL]

    def _choose_new_image(self, name: str, image: str, holders: Sequence[NodeImage]) -> str:
        """Pin a new tag to the image that a node already has, if any; return the plan's line."""
        if not holders:
            self.lookups[name] = image
            return ""
        for digest in holders[0].get("Digests", ()):
            if self.facts.look_up_digest(f"{image}@{digest}"):
                self.lookups[name] = f"{image}@{digest}"
                break
        return f"runs the {image} that {holders[0]['Hostname']} has"

    def _choose_by_id(self, name: str, image: str) -> str:
        """Pin a taken-over service's image by id; return the plan's line.

        The tag is resolved on the node of the service's data, or else on Compose's former host.
        """
        former = self._plan.swarm.former[name]
        has_home = any(name in group.services and group.node_id for group in self._plan.groups)
        origin = former["Labels"][TAKEN_FROM_LABEL]
        for node in self.inspect(name, image):
            if "ImageID" in node and (has_home or node["Hostname"] == origin):
                self.lookups[name] = node["ImageID"]
                return f"runs the {image} that {node['Hostname']} has"
        self.lookups[name] = _get_image(former)
        return f"runs the {image} that it ran last, because no registry has that"

    def _choose_pulled_image(self, name: str, image: str, holders: Sequence[NodeImage]) -> str:
        """Switch to another image that a node has pulled under the same tag; return the plan's line.

        Only the registry's current image counts: any other may be older than the deployed one.
        """
        deployed = self._plan.swarm.services[name]
        if updates_image(deployed["Labels"]):
            # The leader updates this image itself, and an image that a node has pulled may be one
            # whose update has failed.
            return ""
        adopted_id = _get_image(deployed) if _get_image(deployed).startswith("sha256:") else ""
        for node in holders:
            is_origin = node["Hostname"] == deployed["Labels"].get(TAKEN_FROM_LABEL)
            # Compose would run whatever its host now has under the tag, so we do too.
            if adopted_id and is_origin and node["ImageID"] != adopted_id:
                self.lookups[name] = node["ImageID"]
                return f"gets the other {image} that {node['Hostname']} has now"
        holders = [node for node in holders if "Digests" in node]
        if not holders:
            return ""
        current = self.facts.fetch_running_image(name)
        digest = adopted_id or current["Image"].partition("@")[2] or current["Digest"]
        running_ids = {digest} if digest else set(current["LocalImages"].values())
        nodes_with_other_image = [
            n for n in holders if running_ids.isdisjoint((n["ImageID"], *n["Digests"]))
        ]
        if not (running_ids and nodes_with_other_image):
            return ""
        return self._choose_registry_image(name, image, running_ids, nodes_with_other_image)

    def _choose_registry_image(
        self, name: str, image: str, running_ids: set[str], nodes: Sequence[NodeImage]
    ) -> str:
        """Switch to the registry's current image if one of `nodes` has it; return the plan's line.

        `running_ids` has the digest or the ids of the image that the service runs now.
        """
        registry_digest = self.facts.look_up_digest(image)
        if registry_digest in running_ids:
            return ""
        for node in nodes:
            if registry_digest in node["Digests"]:
                self.lookups[name] = f"{image}@{registry_digest}"
                return f"gets the other {image} that was pulled on {node['Hostname']}"
        return (
            f"keeps its image, though {nodes[0]['Hostname']} has another {image}: see --pull always"
        )

    def is_idle(self, name: str) -> bool:
        """Whether the service is scaled to zero replicas."""
        return self.specs[name]["Mode"].get("Replicated", {}).get("Replicas") == 0

    def list_needed(self) -> Iterator[tuple[str, str]]:
        """Yield (service, image) for each image to fetch before the deployment."""
        for name, image in self.tags.items():
            labels = self.specs[name]["Labels"]
            policy = self.policies[name]
            if self.is_idle(name) or shares_image(labels) or prune_threshold(labels):
                # An idle service needs no image.  The others are left to the leader's pre-pull,
                # because only it copies an image between nodes, or records it for pruning.
                continue
            if name in self._with_manual_image:
                continue
            is_changed = name in self.lookups or (
                policy is PullPolicy.NEVER and self.has_new_image(name)
            )
            if policy is PullPolicy.ALWAYS or (is_changed and self._plan.swarm.services):
                yield name, self.lookups.get(name, image)

    def _list_homes(self, name: str) -> list[str]:
        return [g.node_id for g in self._plan.groups if name in g.services and g.node_id]

    def list_constraints(self, name: str, hostname: str = "") -> Sequence[str]:
        """Return the constraints for a service's nodes: its home, else `hostname`, else its spec's."""
        if homes := self._list_homes(name):
            return [f"node.id=={home}" for home in homes]
        if hostname:
            return [f"node.hostname=={hostname}"]
        return self.specs[name]["TaskTemplate"].get("Placement", {}).get("Constraints", ())

    def inspect(self, name: str, image: str) -> list[NodeImage]:
        """Return what each of the service's nodes has under that reference.

        Raises PreconditionError if the service is not deployed, and the node with its data does not
        answer.  It is then unknown which image has last run on that data.
        """
        nodes = self.facts.inspect_image(self.stack, name, image, self.list_constraints(name))
        is_first_deployment = (
            name not in self._plan.swarm.services and self.policies[name] is PullPolicy.MISSING
        )
        if self._list_homes(name) and is_first_deployment and nodes and "IsSilent" in nodes[0]:
            raise PreconditionError(
                one_line(
                    f"{nodes[0]['Hostname']} has the data of {self.short_name(name)}, and did not say which {image} it "
                    f"has ({nodes[0]['Error']}): try again, or name the image by its digest"
                )
            )
        return nodes

    def short_name(self, name: str) -> str:
        """Return the service's name in the files."""
        return name.removeprefix(f"{self.stack}_")


def may_write_data(spec: api.ServiceSpec) -> bool:
    """Whether the spec has a writable volume or directory that outlasts its tasks."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
    return any(mount.get("Source") and not mount.get("ReadOnly") for mount in mounts)


def _get_image(spec: api.ServiceSpec) -> str:
    return spec["TaskTemplate"]["ContainerSpec"]["Image"]
