"""The settings that the daemon passes to its node."""

from collections.abc import Callable

import msgspec

from swarmd.agent.description import NodeFacts
from swarmd.config import AgentConfig, KeptLogsConfig
from swarmd.dataplane.dns.upstreams import Upstreams
from swarmd.gossip.settings import DEFAULTS, GossipSettings
from swarmd.raft.interface import RaftConfig


class NodeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """What a node is started with, beside its identity."""

    facts: NodeFacts
    #: the directory of the node's files
    state_dir: str = ""
    #: the path of the Unix socket on which the node serves the API
    api_socket: str = ""
    #: returns the current name servers for external names
    upstreams: Callable[[], Upstreams] = Upstreams
    raft: RaftConfig = RaftConfig()
    agent: AgentConfig = AgentConfig()
    kept_logs: KeptLogsConfig = KeptLogsConfig()
    gossip: GossipSettings = DEFAULTS
