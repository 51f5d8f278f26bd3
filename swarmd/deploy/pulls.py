"""Gives `--pull` and `pull_policy` Compose's meaning, and fetches images before anything changes.

Compose runs the image that its host has under a tag.  Here the service's nodes stand for that host,
and their image is pinned by its digest, so that it stays the same on any other node.
"""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import cast

from swarmd import compose
from swarmd.client.http import ApiError, Client, path
from swarmd.client.progress import report_progress
from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.relations import name_in
from swarmd.deploy.answers import NodeImage, ServiceVersions
from swarmd.deploy.long_calls import post_with_retry
from swarmd.deploy.messages import Messages
from swarmd.deploy.take_over.images import fetch_last_specs
from swarmd.deploy.up import DataPlan
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.names import BUILT, is_mutable, tagged_image
from swarmd.model.project import TAKEN_FROM_LABEL
from swarmd.model.rollout import PullPolicy
from swarmd.model.settings import prune_threshold, shares_image, updates_image

#: image → the headers with the login for its registry
Logins = Callable[[str], dict[str, str]]


class MissingImageError(PreconditionError):
    """No node can get an image at present.  Nothing was changed."""


def read_policies(loaded: compose.Loaded, stack: str, flag: str) -> dict[str, PullPolicy]:
    """The policy of each service, by its full name.  The flag overrides the files."""
    known = {policy.value: policy for policy in PullPolicy}
    services = loaded.written["services"]
    return {
        name_in(stack, name): known.get(flag or str(service.get("pull_policy")), PullPolicy.MISSING)
        for name, service in services.items()
    }


def look_up_digest(client: Client, logins: Logins | None, image: str) -> str:
    """The image's digest in its registry; empty if the lookup fails."""
    try:
        headers = logins(image) if logins else None
        answer = client.call("GET", path("distribution", image, "json"), headers=headers)
    except ApiError:
        return ""
    return str(json.loads(answer.read())["Descriptor"]["digest"])


class ProjectImages:
    """The images of a project that come from registries.

    Attributes:
        lookups: see `Options.lookups`; `choose` fills it.
    """

    def __init__(
        self,
        client: Client,
        plan: DataPlan,
        specs: compose.StackSpecs,
        policies: Mapping[str, PullPolicy],
        logins: Logins | None,
    ) -> None:
        self._client, self._plan, self._policies, self._logins = client, plan, policies, logins
        self._specs = specs.services
        images = {name: tagged_image(_get_image(spec)) for name, spec in self._specs.items()}
        self._images = {
            name: image
            for name, image in images.items()
            if not image.startswith((BUILT, "sha256:"))
        }
        self.lookups: dict[str, str] = {}

    def choose(self) -> list[str]:
        """Decide which image each tag stands for, and return the lines of the plan."""
        lines = []
        for name, image in self._images.items():
            policy = self._policies[name]
            if policy is PullPolicy.ALWAYS:
                self.lookups[name] = image
            elif name in self._plan.swarm.former:
                lines.append(f"{self._short_name(name)} {self._choose_by_id(name, image)}")
            elif policy is PullPolicy.MISSING and (followed := self._find_followed_image(name)):
                self.lookups[name] = followed
                lines.append(f"{self._short_name(name)} runs the {image} that it ran last")
            elif policy is PullPolicy.MISSING:
                choose = (
                    self._choose_new_image
                    if self._has_new_image(name)
                    else self._choose_pulled_image
                )
                answers = (
                    self._query_nodes(name, image, PullPolicy.NEVER) if is_mutable(image) else []
                )
                if line := choose(name, image, [node for node in answers if "ImageID" in node]):
                    lines.append(f"{self._short_name(name)} {line}")
        return lines

    def _find_followed_image(self, name: str) -> str:
        """The last image of a removed service that follows its tag.  The nodes' tag may be older."""
        labels = self._specs[name]["Labels"]
        if name in self._plan.swarm.services or not updates_image(labels):
            return ""
        last = fetch_last_specs(self._client, self._plan.stack, {name}).get(name)
        if last is None or last["Labels"].get(IMAGE_LABEL) != labels[IMAGE_LABEL]:
            return ""
        return _get_image(last) if "@" in _get_image(last) else ""

    def _has_new_image(self, name: str) -> bool:
        deployed = self._plan.swarm.services.get(name, {}).get("Labels", {})
        return deployed.get(IMAGE_LABEL) != self._specs[name]["Labels"][IMAGE_LABEL]

    def _choose_new_image(self, name: str, image: str, holders: Sequence[NodeImage]) -> str:
        """Pin a new tag to the image that a node already has, if any; return the plan's line."""
        if not holders:
            self.lookups[name] = image
            return ""
        for digest in holders[0].get("Digests", ()):
            if self._resolve_digest(f"{image}@{digest}"):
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
        for node in self._query_nodes(name, image, PullPolicy.NEVER):
            if "ImageID" in node and (has_home or node["Hostname"] == origin):
                self.lookups[name] = node["ImageID"]
                return f"runs the {image} that {node['Hostname']} has"
        self.lookups[name] = _get_image(former)
        return f"runs the {image} that it ran last, because no registry has that"

    def _choose_pulled_image(self, name: str, image: str, holders: Sequence[NodeImage]) -> str:
        """Switch to a newer image that a node has under the same tag; return the plan's line.

        Only the registry's current image counts: any other may be older than the deployed one.
        """
        deployed = self._plan.swarm.services[name]
        if updates_image(deployed["Labels"]):
            return ""  # the leader chooses, and what a node has pulled may have failed
        adopted_id = _get_image(deployed) if _get_image(deployed).startswith("sha256:") else ""
        for node in holders:
            is_origin = node["Hostname"] == deployed["Labels"].get(TAKEN_FROM_LABEL)
            # As Compose would on that host.
            if adopted_id and is_origin and node["ImageID"] != adopted_id:
                self.lookups[name] = node["ImageID"]
                return f"gets the other {image} that {node['Hostname']} has now"
        holders = [node for node in holders if "Digests" in node]
        if not holders:
            return ""
        current = cast(
            "ServiceVersions", self._client.get(path("swarmd", "services", name, "versions"))
        )["Current"]
        digest = adopted_id or current["Image"].partition("@")[2] or current["Digest"]
        running = {digest} if digest else set(current["LocalImages"].values())
        others = [n for n in holders if running.isdisjoint((n["ImageID"], *n["Digests"]))]
        if not (running and others) or (newest := self._resolve_digest(image)) in running:
            return ""
        for node in others:
            if newest in node["Digests"]:
                self.lookups[name] = f"{image}@{newest}"
                return f"gets the newer {image} that was pulled on {node['Hostname']}"
        return f"keeps its image, though {others[0]['Hostname']} has another {image}: see --pull always"

    def fetch(self, messages: Messages) -> None:
        """Bring new images to their nodes.  Raises MissingImageError if none of them gets one.

        The leader's pre-pull covers the other nodes, but comes after other services have changed.
        """
        for name, image in self._list_needed():
            policy = self._policies[name]
            if policy is not PullPolicy.NEVER:
                messages.progress(
                    one_line(f"Pulling {self._images[name]} for {self._short_name(name)}")
                )
            with report_progress(messages.progress, "still pulling"):
                self._check_pulled(name, self._query_nodes(name, image, policy))

    def check_available(self) -> None:
        """Raise MissingImageError unless one node gets each new image, even if `fetch` skips it."""
        for name, image in self.lookups.items():
            if self._is_idle(name) or shares_image(self._specs[name]["Labels"]):
                continue
            if image.startswith("sha256:"):  # nodes are not asked by id
                continue
            nodes = self._query_nodes(name, image, PullPolicy.NEVER)
            answers = [node for node in nodes if "ImageID" in node]
            for node in nodes:
                if not any("ImageID" in answer for answer in answers):
                    answers += self._query_nodes(name, image, PullPolicy.MISSING, node["Hostname"])
            self._check_pulled(name, answers)

    def _check_pulled(self, name: str, nodes: Sequence[NodeImage]) -> None:
        answers = [node for node in nodes if "IsSilent" not in node]
        if answers and all("Error" in node or "ImageID" not in node for node in answers):
            reason = answers[0].get("Error", "the pull policy is never")
            raise MissingImageError(
                one_line(
                    f"{self._short_name(name)} cannot get {self._images[name]} on {answers[0]['Hostname']}, so "
                    f"nothing was changed ({reason}). Correct the name, log in, or load the image there"
                )
            )

    def _is_idle(self, name: str) -> bool:
        return self._specs[name]["Mode"].get("Replicated", {}).get("Replicas") == 0

    def fetch_volumes(self, unknown: Collection[str], messages: Messages) -> dict[str, list[str]]:
        """The paths that the new images declare, by short names.  One node pulls each, if need be."""
        paths = {}
        for name, tag in self._images.items():
            if name not in self.lookups and not (name in unknown and self._has_new_image(name)):
                continue
            image = self.lookups.get(name, tag)
            is_id = image.startswith("sha256:")
            image = tag if is_id else image  # nodes are not asked by id
            nodes = [
                n for n in self._query_nodes(name, image, PullPolicy.NEVER) if "IsSilent" not in n
            ]
            may_pull = self._policies[name] is not PullPolicy.NEVER and not is_id
            if nodes and may_pull and not any("ImageID" in node for node in nodes):
                messages.progress(one_line(f"Pulling {tag} for {self._short_name(name)}"))
                with report_progress(messages.progress, "still pulling"):
                    nodes = self._query_nodes(name, image, PullPolicy.MISSING, nodes[0]["Hostname"])
            if holders := [node for node in nodes if "ImageID" in node]:
                paths[self._short_name(name)] = holders[0].get("Volumes", [])
        return paths

    def _list_needed(self) -> Iterator[tuple[str, str]]:
        """Yield (service, image) for each image to fetch before the deployment."""
        for name, image in self._images.items():
            labels, policy = self._specs[name]["Labels"], self._policies[name]
            if self._is_idle(name) or shares_image(labels) or prune_threshold(labels):
                continue  # only the pre-pull copies an image, or records it for pruning
            is_changed = name in self.lookups or (
                policy is PullPolicy.NEVER and self._has_new_image(name)
            )
            if policy is PullPolicy.ALWAYS or (is_changed and self._plan.swarm.services):
                yield name, self.lookups.get(name, image)

    def pull(
        self, messages: Messages, policy: PullPolicy, *, is_dry_run: bool = False
    ) -> list[str]:
        """Pull each image on its service's nodes, and return what has failed."""
        problems = []
        for name in self._specs:
            image, short_name = self._images.get(name), self._short_name(name)
            if image is None or self._policies[name] is PullPolicy.NEVER:
                reason = "its pull policy is never" if image else "no registry has its image"
                messages.progress(f"Skipping {short_name}: {reason}")
                continue
            if is_dry_run:
                messages.progress(one_line(f"Would pull {image} for {short_name}"))
                continue
            messages.progress(one_line(f"Pulling {image} for {short_name}"))
            with report_progress(messages.progress, "still pulling"):
                answers = self._query_nodes(name, image, policy)
            if not answers:
                problems.append(f"{short_name}: no node can run it now: see `swarmd node ls`")
            for node in answers:
                if "Error" in node:
                    problems.append(
                        one_line(f"{short_name}: not pulled on {node['Hostname']}: {node['Error']}")
                    )
                else:
                    messages.progress(one_line(f"Pulled {image} on {node['Hostname']}"))
        return problems

    def _query_nodes(
        self, name: str, image: str, policy: PullPolicy, hostname: str = ""
    ) -> list[NodeImage]:
        """Have the service's nodes inspect or pull an image, and return each node's result.

        Raises PreconditionError if the image that has run on the service's data is unknown.
        """
        homes = [g.node_id for g in self._plan.groups if name in g.services and g.node_id]
        constraints = self._specs[name]["TaskTemplate"].get("Placement", {}).get("Constraints", ())
        constraints = [f"node.hostname=={hostname}"] if hostname else constraints
        body = {
            "Image": image,
            "Service": name,
            "Constraints": [f"node.id=={home}" for home in homes] or constraints,
            "Policy": policy,
        }
        target = path("swarmd", "stacks", self._plan.stack, "pull")
        headers = self._logins(image) if self._logins else None
        answer = post_with_retry(self._client, target, body, headers=headers)
        assert isinstance(answer, dict)
        nodes: list[NodeImage] = answer["Nodes"]
        is_first = (
            name not in self._plan.swarm.services and self._policies[name] is PullPolicy.MISSING
        )
        if homes and is_first and policy is PullPolicy.NEVER and nodes and "IsSilent" in nodes[0]:
            raise PreconditionError(
                one_line(
                    f"{nodes[0]['Hostname']} has the data of {self._short_name(name)}, and did not say which {image} it "
                    f"has ({nodes[0]['Error']}): try again, or name the image by its digest"
                )
            )
        return nodes

    def _resolve_digest(self, image: str) -> str:
        return look_up_digest(self._client, self._logins, image)

    def _short_name(self, name: str) -> str:
        return name.removeprefix(f"{self._plan.stack}_")


def _get_image(spec: api.ServiceSpec) -> str:
    return spec["TaskTemplate"]["ContainerSpec"]["Image"]
