"""Answers the planner's queries through the daemon's API, and gives the answers their types."""

import functools
import itertools
import json
from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase
from http import HTTPStatus
from typing import NotRequired, TypedDict, cast

import msgspec

from swarmd.client.http import ApiError, Client, filters, path
from swarmd.client.payload_refs import named
from swarmd.client.polling import poll
from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.deploy import answers
from swarmd.deploy.login_headers import Logins
from swarmd.deploy.long_calls import post_with_retry
from swarmd.deploy.sources import DeployedProject, decode_project
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.names import NAMESPACE_LABEL, match_stack
from swarmd.model.settings import is_one_off
from swarmd.model.storage.home_choice import HomeAnswer, HomeQuery
from swarmd.model.storage.merge import Entries, FolderQuery, FolderState
from swarmd.model.storage.take_over import CLIENT_TIMEOUT_S

_POLL_INTERVAL_S = 1.0


class ClientFacts:
    """Implements `Facts` for the client's swarm.  Queries about images are sent with `logins`."""

    def __init__(self, client: Client, logins: Logins | None = None) -> None:
        self.client = client
        self.logins = logins

    def fetch_project(self, stack: str) -> DeployedProject:
        return fetch_project(self.client, stack)

    def look_at(self, stack: str, ignored_nodes: Collection[str]) -> Swarm:
        return look_at(self.client, stack, ignored_nodes)

    def is_limited(self) -> bool:
        return self.client.is_limited()

    def fetch_hostname(self) -> str:
        return str(self.client.get("/info")["Name"])

    def list_networks(self) -> list[api.Network]:
        return cast("list[api.Network]", self.client.list("/networks"))

    def list_verdicts(self, stack: str) -> list[answers.Verdict]:
        answer = self.client.get(path("swarmd", "stacks", stack, "progress"))
        return cast("answers.Progress", answer)["Services"]

    def list_tasks(self, service: str, desired_state: str = "") -> list[api.Task]:
        task_filters = {"service": [service]}
        if desired_state:
            task_filters["desired-state"] = [desired_state]
        return cast("list[api.Task]", self.client.list("/tasks", filters(task_filters)))

    def find_secrets(self, names: Sequence[str]) -> dict[str, api.Payload]:
        return cast("dict[str, api.Payload]", named(self.client, "secret", names))

    def find_configs(self, names: Sequence[str]) -> dict[str, api.Payload]:
        return cast("dict[str, api.Payload]", named(self.client, "config", names))

    def find_last_specs(self, stack: str, names: set[str]) -> dict[str, api.ServiceSpec]:
        return fetch_last_specs(self.client, stack, names)

    def look_up_digest(self, image: str) -> str:
        return look_up_digest(self.client, self.logins, image)

    def fetch_running_image(self, service: str) -> answers.RunningImage:
        answer = self.client.get(path("swarmd", "services", service, "versions"))
        return cast("answers.ServiceVersions", answer)["Current"]

    def inspect_image(
        self, stack: str, service: str, image: str, constraints: Sequence[str]
    ) -> list[answers.NodeImage]:
        query = ImageQuery(
            Image=image, Service=service, Constraints=constraints, Policy=PullPolicy.NEVER
        )
        return query_image(self.client, stack, query, None)

    def find_declared_volumes(self, stack: str, service: str, image: str) -> list[str] | None:
        query = ImageQuery(Image=image, Service=service, Policy=PullPolicy.NEVER)
        try:
            nodes = query_image(self.client, stack, query, None)
        except ApiError as error:
            if error.status != HTTPStatus.FORBIDDEN:
                raise
            return None  # the dry run will name all missing grants
        return next((node.get("Volumes", []) for node in nodes if "ImageID" in node), None)

    def fetch_folder_state(self, volume: str, node_id: str) -> FolderState:
        return msgspec.convert(self._query_folder(volume, node_id, FolderQuery()), FolderState)

    def inspect_folder(self, volume: str, node_id: str, query: FolderQuery) -> Entries:
        entries: Entries = msgspec.convert(self._query_folder(volume, node_id, query), Entries)
        return entries

    def _query_folder(self, volume: str, node_id: str, query: FolderQuery) -> object:
        target = path("swarmd", "volumes", volume, "files")
        return post_with_retry(self.client, target, msgspec.to_builtins(query), {"node": node_id})

    def find_installations(self, stack: str) -> answers.Installations:
        # If the caller is limited to other stacks, a later refusal names its rights.
        answer = self.client.find(path("swarmd", "stacks", stack, "installations"))
        return cast("answers.Installations", answer or {"Installations": {}, "Missing": {}})

    def watch_installations(self, stack: str) -> Iterator[answers.Installations]:
        find = functools.partial(self.find_installations, stack)
        return poll(find, interval_s=_POLL_INTERVAL_S, timeout_s=3 * CLIENT_TIMEOUT_S)


def fetch_project(client: Client, stack: str) -> DeployedProject:
    """Fetch what the leader knows of a project.  Docker knows nothing."""
    found = client.find(path("swarmd", "stacks", stack, "project"))
    return decode_project(found or {})


def stack_services(client: Client, stack: str) -> list[api.Service]:
    """Return the services that the stack has now."""
    query = filters({"label": [f"{NAMESPACE_LABEL}={stack}"]})
    return cast("list[api.Service]", client.list("/services", query))


def look_at(client: Client, stack: str, ignored_nodes: Collection[str] = ()) -> Swarm:
    """Fetch the stack's services, the nodes and, lazily, volumes.  Raises ApiError on a worker."""

    @functools.cache
    def volumes() -> api.VolumeList:
        return cast("api.VolumeList", client.get("/swarmd/volumes", {"writers": "1"}))

    def explain_hidden(name: str) -> str:
        """Say why the caller may not see this volume, or return "" if nothing hides it."""
        if name.startswith(f"{stack}_") or not client.is_limited():
            return ""
        caller = cast("answers.Caller", client.get("/swarmd/caller"))
        possible_stacks = (name[:index] for index, letter in enumerate(name) if letter == "_")
        if not caller["Stacks"] or any(
            match_stack(caller["Stacks"], owner) for owner in possible_stacks
        ):
            return ""
        if not any(fnmatchcase(f"volume={name}", grant) for grant in caller["Grants"]):
            return f"you may not see volume {name}: ask for the grant volume={name}"
        return ""

    fetch_versions = functools.cache(lambda: cast("api.Versions", client.get("/swarmd/versions")))

    fetch_places = functools.cache(lambda: fetch_project(client, stack).places)
    # The leader chooses the node for the project's data.  Its answers are cached, so that planning
    # again after the build chooses the same nodes.
    ask_leader = functools.cache(functools.partial(_ask_leader, client, stack))
    specs = (service["Spec"] for service in stack_services(client, stack))
    services = {spec["Name"]: spec for spec in specs if not is_one_off(spec["Labels"])}
    nodes = {node["ID"]: node for node in cast("list[api.Node]", client.list("/nodes"))}
    return Swarm(
        services=services,
        nodes=nodes,
        volumes=volumes,
        ignored_nodes=ignored_nodes,
        explain_hidden=explain_hidden,
        versions=fetch_versions,
        fetch_places=fetch_places,
        ask_leader=ask_leader,
    )


def _ask_leader(client: Client, stack: str, query: HomeQuery) -> HomeAnswer:
    target = path("swarmd", "stacks", stack, "homes")
    return msgspec.convert(post_with_retry(client, target, msgspec.to_builtins(query)), HomeAnswer)


def look_up_digest(client: Client, logins: Logins | None, image: str) -> str:
    """Return the image's digest in its registry, or an empty string if the lookup fails."""
    try:
        headers = logins(image) if logins else None
        answer = client.call("GET", path("distribution", image, "json"), headers=headers)
    except ApiError:
        return ""
    return str(json.loads(answer.read())["Descriptor"]["digest"])


class ImageQuery(TypedDict):
    """The body of `POST /swarmd/stacks/{id}/pull`."""

    Image: str
    Service: str
    Constraints: NotRequired[Sequence[str]]
    Policy: PullPolicy


def query_image(
    client: Client, stack: str, query: ImageQuery, logins: Logins | None
) -> list[answers.NodeImage]:
    """Have the nodes pull an image, unless the query's policy is never, and return their results."""
    may_pull = query["Policy"] is not PullPolicy.NEVER
    headers = logins(query["Image"]) if logins and may_pull else None
    answer = post_with_retry(
        client, path("swarmd", "stacks", stack, "pull"), query, headers=headers
    )
    return cast("answers.Pull", answer)["Nodes"]


def fetch_last_specs(client: Client, stack: str, names: set[str]) -> dict[str, api.ServiceSpec]:
    """Fetch the last spec of each of these services from the stack's revisions."""
    target = path("swarmd", "stacks", stack, "revisions")
    try:
        revisions = cast("list[answers.Revision]", client.list(target))
    except ApiError as error:
        if not error.is_not_found:
            raise
        return {}

    @functools.cache
    def fetch_objects(number: int) -> list[answers.Member]:
        return cast("answers.Revision", client.get(f"{target}/{number}", {"specs": "1"}))["Objects"]

    # A change without an id is a removal.  The revision before it has the service's last spec.
    last_revision_by_service = {
        changed["Name"]: previous["Number"]
        for previous, revision in itertools.pairwise(revisions)
        for changed in revision["Changed"]
        if changed["Kind"] == "service" and changed["Name"] in names and not changed["ID"]
    }
    return {
        name: member["Spec"]
        for name, number in last_revision_by_service.items()
        for member in fetch_objects(number)
        if member["Name"] == name and "Spec" in member
    }
