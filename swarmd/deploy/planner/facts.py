"""What the planner may ask of a swarm.  `deploy.facts` answers through the daemon's API."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.deploy import answers
from swarmd.deploy.sources import DeployedProject
from swarmd.model.storage.merge import Entries, FolderQuery, FolderState


class Facts(Protocol):
    """Queries that change nothing.  Each is made only if it matters, and may raise SwarmError."""

    def fetch_project(self, stack: str) -> DeployedProject:
        """What the leader knows of the project, with the premises of a plan."""

    def look_at(self, stack: str, ignored_nodes: Collection[str]) -> Swarm:
        """The stack's services, the nodes and their volumes."""

    def is_limited(self) -> bool:
        """Whether the caller has less than an administrator's rights."""

    def fetch_versions(self) -> api.Versions:
        """As `Swarm.versions`, for a deployment without a `Swarm`."""

    def fetch_hostname(self) -> str:
        """The name of the manager that answers."""

    def list_networks(self) -> Sequence[api.Network]:
        """Those of the swarm, and of that manager's engine."""

    def list_verdicts(self, stack: str) -> Sequence[answers.Verdict]:
        """The leader's verdict on each service of a deployed stack."""

    def list_tasks(self, service: str, desired_state: str = "") -> Sequence[api.Task]:
        """A service's tasks; by default also those that have ended."""

    def find_secrets(self, names: Sequence[str]) -> Mapping[str, api.Payload]:
        """Those of these secrets that exist, by name."""

    def find_last_specs(self, stack: str, names: set[str]) -> Mapping[str, api.ServiceSpec]:
        """The last spec of each of these removed services that the stack's revisions have."""

    def look_up_digest(self, image: str) -> str:
        """The image's digest in its registry; empty if the lookup fails."""

    def fetch_running_image(self, service: str) -> answers.RunningImage:
        """What the image of a deployed service stands for."""

    def inspect_image(
        self, stack: str, service: str, image: str, constraints: Sequence[str]
    ) -> list[answers.NodeImage]:
        """What each node that meets the constraints has under that reference."""

    def find_declared_volumes(self, stack: str, service: str, image: str) -> Sequence[str] | None:
        """The paths that the image declares; None if no node shows it to the caller."""

    def fetch_folder_state(self, volume: str, node_id: str) -> FolderState:
        """The versions that a folder's volume has."""

    def inspect_folder(self, volume: str, node_id: str, query: FolderQuery) -> Entries:
        """What that volume has at the query's paths."""

    def find_installations(self, stack: str) -> answers.Installations | None:
        """Where Docker Compose has the project; None if the manager is too old to know."""

    def watch_installations(self, stack: str) -> Iterable[answers.Installations | None]:
        """That answer now, and again after each pause, until an earlier take-over must have ended."""
