"""The planner's facts in memory."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.deploy.answers import NodeImage, Verdict
from swarmd.deploy.sources import DeployedProject
from tests.unit.compose.helpers.labelled_swarm import LabelledSwarm

DATA: api.Volume = {
    "Name": "s_data",
    "NodeID": "n2",
    "Driver": "local",
    "State": "orphan",
    "IsAnonymous": False,
    "UsedBy": [],
}


@dataclass(frozen=True)
class Known:
    """A swarm of two nodes.  It lacks the queries that these plans must not need."""

    services: Mapping[str, api.ServiceSpec] = field(default_factory=dict)
    volumes: api.VolumeList = field(default_factory=api.VolumeList)
    verdicts: Sequence[Verdict] = ()
    #: what the nodes have under any tag
    image: NodeImage = field(default_factory=lambda: NodeImage(Hostname="n1"))
    level: int = 1000
    #: node → its `Resources`
    sizes: Mapping[str, dict[str, int]] = field(default_factory=dict)

    def look_at(self, _stack: str, ignored_nodes: Collection[str]) -> Swarm:
        node: api.Node = {"Spec": {"Labels": {}}, "Status": {"State": "ready"}}
        return LabelledSwarm(
            services=self.services,
            nodes={
                key: {
                    **node,
                    "Description": {"Hostname": key, "Resources": self.sizes.get(key, {})},
                }
                for key in ("n1", "n2")
            },
            volumes=lambda: {"Volumes": [], "Missing": [], **self.volumes},
            ignored_nodes=ignored_nodes,
            versions=lambda: {"FeatureLevel": self.level},
        )

    def fetch_project(self, _stack: str) -> DeployedProject:
        return DeployedProject()

    def find_configs(self, _names: Sequence[str]) -> dict:
        return {}

    def list_verdicts(self, _stack: str) -> Sequence[Verdict]:
        return self.verdicts

    def inspect_image(self, *_: object) -> list[NodeImage]:
        return [self.image]

    def find_declared_volumes(self, *_: object) -> list[str] | None:
        return self.image.get("Volumes")

    def look_up_digest(self, image: str) -> str:
        return image.partition("@")[2]

    def find_installations(self, _stack: str) -> object:
        return {"Installations": {}, "Missing": {}}

    def find_last_specs(self, *_: object) -> dict[str, api.ServiceSpec]:
        return {}

    def list_networks(self) -> list[api.Network]:
        return []
