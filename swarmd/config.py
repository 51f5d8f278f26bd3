"""The daemon's settings: frozen, with their units and where each number comes from.

Durations are in seconds, and their names end in `_s`.  Flags of `swarmd daemon` set some fields.
The others are here to keep the defaults in one place.
"""

import msgspec

from swarmd.defaults import API_HOST, ENGINE_HOST, TUNNEL_PORT


class AgentConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The agent's limits, timeouts and intervals."""

    #: the folder that holds the socket for tasks
    api_folder: str = "/run/swarmd-tasks/api"
    #: concurrent creates and starts; more do not make an engine faster (benchmarks/)
    engine_calls: int = 8
    #: concurrent inspections, signals, kills and removals; they never wait for creates
    quick_calls: int = 16
    #: the most tasks whose secrets and configs are fetched at once
    fetches: int = 4
    #: timeout of a create, start or removal; a loaded machine takes tens of seconds
    call_s: float = 120.0
    #: timeout for inspecting a container or image
    quick_call_s: float = 30.0
    #: longest pull of one image
    pull_s: float = 3600.0
    #: timeout for a registry's first response if the node may have an older image of that name
    registry_s: float = 3.0
    #: longest wait until this node has set up a task's networks (swarmkit: 30 s)
    networks_s: float = 30.0
    #: longest wait for all secrets and configs of a task
    files_s: float = 600.0
    #: interval of full inspections, regardless of the engine's events
    look_s: float = 30.0
    #: timeout and interval of the engine's health checks
    health_s: float = 5.0
    #: minimum time between taking a task out of load balancing and sending its stop signal, so that
    #: requests in progress can finish. It applies to tasks in cluster networks. A service's last task
    #: skips it if it has no clients.
    signal_delay_s: float = 0.5
    #: longest wait for all live nodes to stop sending traffic to a task (Swarm always waits 2 s)
    drain_connections_s: float = 12.0
    #: statuses are batched for this long; RUNNING and final states are reported at once
    report_s: float = 1.0
    #: the longest delay before changes that no action waits for are saved to disk
    save_s: float = 1.0
    #: the most statuses in one report (swarmkit: 1024)
    report_most: int = 1024
    #: longest wait for a manager's answer (swarmkit: 5 s)
    manager_call_s: float = 5.0
    #: the first pause before another manager is tried (swarmkit: 100 ms)
    retry_first_s: float = 0.1
    #: the longest such pause (swarmkit: 8 s)
    retry_most_s: float = 8.0
    #: the interval at which the node describes itself again (swarmkit: 20 s)
    describe_s: float = 20.0
    #: rate limit per second, and burst size, of logs sent to managers (swarmkit: 10 MB)
    log_rate_bytes: int = 10_000_000


class KeptLogsConfig(msgspec.Struct, frozen=True, kw_only=True):
    """How much of the logs of ended tasks a node keeps."""

    #: the limit for the compressed logs of all services together; 0 keeps none
    size_bytes: int = 1 << 30
    days: int = 14


class DaemonConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The flags of `swarmd daemon`."""

    #: where the API is served: unix:///path, or tcp://address:port on loopback
    hosts: tuple[str, ...] = (API_HOST,)
    #: the engine's socket
    engine: str = ENGINE_HOST
    #: this node's identity, certificates and Raft log; mode 0700
    state_dir: str = "/var/lib/swarmd"
    #: debug | info | warning | error
    log_level: str = "info"
    #: text | json
    log_format: str = "text"
    #: address or interface to advertise if `init` or `join` is not given one
    swarm_default_advertise_addr: str = ""
    #: each is NAME=VALUE, where VALUE is a count or the name of one unit
    node_generic_resources: tuple[str, ...] = ()
    #: address:port on which `/metrics` is served; empty = nowhere
    metrics_addr: str = ""
    #: host access that tasks may have here; see `model.containers.grants`
    grants: tuple[str, ...] = ()
    #: `docker cp` may copy the secrets of tasks
    allow_secret_copies: bool = False
    kept_logs: KeptLogsConfig = KeptLogsConfig()
    #: UDP port of the WireGuard tunnel
    encrypted_port: int = TUNNEL_PORT
