"""Defines what the planner may ask of a swarm.  `deploy.facts` answers through the daemon's API."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.deploy import answers
from swarmd.deploy.sources import DeployedProject
from swarmd.model.storage.merge import Entries, FolderQuery, FolderState


class Facts(Protocol):
    """Queries that change nothing.  Each is made only if needed, and may raise SwarmError."""

    def fetch_project(self, stack: str) -> DeployedProject:
        """Return what the leader knows of the project, including the state that a plan assumes."""

    def look_at(self, stack: str, ignored_nodes: Collection[str]) -> Swarm:
        """Return the stack's services, the nodes and their volumes."""

    def is_limited(self) -> bool:
        """Whether the caller has less than an administrator's rights."""

    def fetch_hostname(self) -> str:
        """Return the hostname of the manager that answers."""

    def list_networks(self) -> Sequence[api.Network]:
        """Return the networks of the swarm, and those of the answering manager's engine."""

    def list_verdicts(self, stack: str) -> Sequence[answers.Verdict]:
        """Return the state of each service of a deployed stack, as the leader reports it."""

    def list_tasks(self, service: str, desired_state: str = "") -> Sequence[api.Task]:
        """Return a service's tasks.  Without a `desired_state`, those that have ended are included."""

    def find_secrets(self, names: Sequence[str]) -> Mapping[str, api.Payload]:
        """Return the secrets that have these names, by name.  Missing ones are left out."""

    def find_configs(self, names: Sequence[str]) -> Mapping[str, api.Payload]:
        """Return the same for configs, with their data."""

    def find_last_specs(self, stack: str, names: set[str]) -> Mapping[str, api.ServiceSpec]:
        """Return the last spec of each of these removed services, as far as the revisions have it."""

    def look_up_digest(self, image: str) -> str:
        """Return the image's digest in its registry, or "" if the lookup fails."""

    def fetch_running_image(self, service: str) -> answers.RunningImage:
        """Return which image the reference of a deployed service stands for."""

    def inspect_image(
        self, stack: str, service: str, image: str, constraints: Sequence[str]
    ) -> list[answers.NodeImage]:
        """Return what each node that meets the constraints has under that reference."""

    def find_declared_volumes(self, stack: str, service: str, image: str) -> Sequence[str] | None:
        """Return the image's `VOLUME` paths, or None if no node shows the image to the caller."""

    def fetch_folder_state(self, volume: str, node_id: str) -> FolderState:
        """Return the versions that a folder's volume has."""

    def inspect_folder(self, volume: str, node_id: str, query: FolderQuery) -> Entries:
        """Return what a folder's volume has at the query's paths."""

    def find_installations(self, stack: str) -> answers.Installations:
        """Return where Docker Compose has the project."""

    def watch_installations(self, stack: str) -> Iterable[answers.Installations]:
        """Yield the result of `find_installations` now, and again after each pause.

        The iteration stops when an earlier take-over must have ended.
        """
