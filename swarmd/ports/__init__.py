"""The ports: every effect that swarmd has on the world, as Protocols.

No other effect differs between production and the simulator, so the simulator tests the real code.
That holds as long as the daemon's logic reaches the world only through these ports.

clock         wall and monotonic time
random        random choices and unguessable ids
crypto        keys and certificates
disk          the node's files
network       connections between nodes
engine        the local Docker Engine
compose       the engine's containers that Docker Compose has made
kernel        links, routes and rules
memory_files  files kept only in memory
signers       external CAs
meters        CPU, memory and disk in use
prometheus    queries for the autoscaler
resolver      the sockets of DNS
volumes       the files of local volumes, and their backups
trees         single files of a local volume
pool          the btrfs file system for mirrored volumes
log_files     the kept logs of ended tasks, and the search in them
task_probes   readiness, liveness and port probes of containers
echo          the doctor's pings and test connections
notifier      mail, chat and webhooks, for notifications
follower      the process that deploys the commits of a git branch
registries    logins at image registries, and credential programs
proxy         the HTTP proxy of routes
traffic       what that proxy counts and logs
acme          the CAs that issue the certificates of routes
dns_zones     the DNS providers and name servers that prove names to those CAs
vrrp          elects the holder of the floating address

A `Daemon` is built from a `bundle` of ports and a config.  Production passes the real ports (`net`,
`linux`, `engine`), and the simulator passes its own.  Time inside a process is the event loop's, so
`asyncio.sleep` and `asyncio.timeout` are virtual under the simulator.  A time that is compared
across processes or restarts comes from `Clock`.

Import the names in `__all__` from here, as in `from swarmd.ports import Clock`, and the others from
their modules.
"""

from swarmd.ports.clock import Clock, Seconds, Timestamp
from swarmd.ports.crypto import CertificateFacts, Crypto
from swarmd.ports.disk import Disk, DiskFile
from swarmd.ports.engine import (
    Container,
    ContainerEnd,
    Engine,
    EngineEvent,
    EngineInfo,
    EngineNetwork,
    LogChunk,
    Mount,
    Volume,
)
from swarmd.ports.kernel import (
    MAIN_TABLE,
    Entry,
    HeldPort,
    Kernel,
    Link,
    PortUser,
    Route,
    RoutingRule,
    UdpFlow,
    Vxlan,
)
from swarmd.ports.memory_files import MemoryFile, MemoryFiles
from swarmd.ports.meters import DiskSpace, Meters, Reading
from swarmd.ports.network import (
    Address,
    Connection,
    Credentials,
    Datagrams,
    Listener,
    Network,
    Peer,
)
from swarmd.ports.prometheus import Prometheus
from swarmd.ports.random import Random
from swarmd.ports.signers import SINCE, Signers

__all__ = [
    "MAIN_TABLE",
    "SINCE",
    "Address",
    "CertificateFacts",
    "Clock",
    "Connection",
    "Container",
    "ContainerEnd",
    "Credentials",
    "Crypto",
    "Datagrams",
    "Disk",
    "DiskFile",
    "DiskSpace",
    "Engine",
    "EngineEvent",
    "EngineInfo",
    "EngineNetwork",
    "Entry",
    "HeldPort",
    "Kernel",
    "Link",
    "Listener",
    "LogChunk",
    "MemoryFile",
    "MemoryFiles",
    "Meters",
    "Mount",
    "Network",
    "Peer",
    "PortUser",
    "Prometheus",
    "Random",
    "Reading",
    "Route",
    "RoutingRule",
    "Seconds",
    "Signers",
    "Timestamp",
    "UdpFlow",
    "Volume",
    "Vxlan",
]
