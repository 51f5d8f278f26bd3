"""Pulls a project's images on the nodes that will run them, before any service changes."""

import re
from collections.abc import Collection, Sequence

from swarmd.client.http import Client
from swarmd.client.progress import report_progress
from swarmd.deploy.answers import NodeImage
from swarmd.deploy.facts import ImageQuery, query_image
from swarmd.deploy.login_headers import Logins
from swarmd.deploy.messages import Messages
from swarmd.deploy.planner._steps import PullImage
from swarmd.deploy.planner.images import ImagePlanner
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.settings import shares_image

#: The errors with which the engine's two image stores report an image for another platform.
_OTHER_PLATFORM = re.compile("no matching manifest for|no match for platform")


class MissingImageError(PreconditionError):
    """No node can get an image at present.  Nothing was changed."""


def _advise_on_pull(error: str) -> str:
    if _OTHER_PLATFORM.search(error):
        return (
            "The image is not made for that node's platform: choose one that is, or keep the service "
            "on nodes of the image's platform with a constraint"
        )
    return "Correct the name, log in, or load the image there"


def pull_image(
    client: Client, stack: str, step: PullImage, logins: Logins | None, messages: Messages
) -> None:
    """Bring a new image to its nodes.  Raises MissingImageError if none of them gets it."""
    short_name = step.service.removeprefix(f"{stack}_")
    if step.policy is not PullPolicy.NEVER:
        messages.progress(one_line(f"Pulling {step.tag} for {short_name}"))
    query = ImageQuery(
        Image=step.image, Service=step.service, Constraints=step.constraints, Policy=step.policy
    )
    with report_progress(messages.progress, "still pulling"):
        _check_pulled(short_name, step.tag, query_image(client, stack, query, logins))


def _check_pulled(short_name: str, tag: str, nodes: Sequence[NodeImage]) -> None:
    responding_nodes = [node for node in nodes if "IsSilent" not in node]
    if responding_nodes and all(
        "Error" in node or "ImageID" not in node for node in responding_nodes
    ):
        reason = responding_nodes[0].get("Error", "the pull policy is never")
        raise MissingImageError(
            one_line(
                f"{short_name} cannot get {tag} on {responding_nodes[0]['Hostname']}, so "
                f"nothing was changed ({reason}). {_advise_on_pull(reason)}"
            )
        )


class Puller:
    """Pulls the images that a plan has chosen."""

    def __init__(self, client: Client, images: ImagePlanner, logins: Logins | None) -> None:
        self._client = client
        self._images = images
        self._logins = logins

    def check_available(self) -> None:
        """Raise MissingImageError unless one node gets each new image, even if no step pulls it."""
        for name, image in self._images.lookups.items():
            if self._images.is_idle(name) or shares_image(self._images.specs[name]["Labels"]):
                continue
            if image.startswith("sha256:"):  # nodes can only be queried by an image's name
                continue
            nodes = self._images.inspect(name, image)
            answers = [node for node in nodes if "ImageID" in node]
            # Have the nodes pull one after another, until one of them has the image.
            for node in nodes:
                if not any("ImageID" in answer for answer in answers):
                    answers += self._query_nodes(name, image, PullPolicy.MISSING, node["Hostname"])
            _check_pulled(self._images.short_name(name), self._images.tags[name], answers)

    def fetch_volumes(self, unknown: Collection[str], messages: Messages) -> dict[str, list[str]]:
        """Return the volume paths that the new images declare, by short service name.

        `unknown` has the services whose images the plan could not inspect.  If no node has an image
        yet, one node pulls it.
        """
        paths = {}
        for name, tag in self._images.tags.items():
            is_new = name in unknown and self._images.has_new_image(name)
            if not (is_new or name in self._images.lookups):
                continue
            image = self._images.lookups.get(name, tag)
            is_id = image.startswith("sha256:")
            image = tag if is_id else image  # nodes can only be queried by an image's name
            nodes = [node for node in self._images.inspect(name, image) if "IsSilent" not in node]
            may_pull = self._images.policies[name] is not PullPolicy.NEVER and not is_id
            if nodes and may_pull and not any("ImageID" in node for node in nodes):
                messages.progress(one_line(f"Pulling {tag} for {self._images.short_name(name)}"))
                with report_progress(messages.progress, "still pulling"):
                    nodes = self._query_nodes(name, image, PullPolicy.MISSING, nodes[0]["Hostname"])
            if nodes_with_image := [node for node in nodes if "ImageID" in node]:
                paths[self._images.short_name(name)] = nodes_with_image[0].get("Volumes", [])
        return paths

    def pull(
        self, messages: Messages, policy: PullPolicy, *, is_dry_run: bool = False
    ) -> list[str]:
        """Pull each image on its service's nodes, and return what has failed."""
        problems = []
        for name in self._images.specs:
            image = self._images.tags.get(name)
            short_name = self._images.short_name(name)
            if image is None or self._images.policies[name] is PullPolicy.NEVER:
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
        """Have the service's nodes pull an image by the policy, and return each node's result."""
        constraints = self._images.list_constraints(name, hostname)
        query = ImageQuery(Image=image, Service=name, Constraints=constraints, Policy=policy)
        return query_image(self._client, self._images.stack, query, self._logins)
