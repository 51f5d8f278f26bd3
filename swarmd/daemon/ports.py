"""The ports that a daemon is built from."""

import msgspec

from swarmd.dns.sockets import Listen
from swarmd.overlay.probing import Probe
from swarmd.ports import (
    Clock,
    Crypto,
    Disk,
    Engine,
    Kernel,
    MemoryFiles,
    Meters,
    Network,
    Prometheus,
    Random,
    Signers,
)


class Ports(msgspec.Struct, frozen=True, kw_only=True):
    """A daemon's interfaces to the outside world, real or simulated."""

    clock: Clock
    random: Random
    crypto: Crypto
    disk: Disk
    memory_files: MemoryFiles
    network: Network
    engine: Engine
    kernel: Kernel
    meters: Meters
    prometheus: Prometheus
    signers: Signers
    #: binds the resolver's sockets
    resolver_sockets: Listen
    #: whether anything comes back from a node's address in a cluster network
    probe: Probe
