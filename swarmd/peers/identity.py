"""What a node keeps on its disk about itself: `node.json` in the state directory, mode 0600.

The file is written whole and durably before anything relies on it.  If it is unreadable or from a
newer version, the daemon stops with an error, because guessing could give an existing node a new
identity.
"""

import ipaddress

import msgspec

from swarmd.errors import StateError
from swarmd.lib.decoding import UNREADABLE
from swarmd.lib.redact import redacted
from swarmd.model.assignment import ManagerAddress
from swarmd.model.cluster import Demoted, Lock
from swarmd.model.ids import ClusterID, NodeID
from swarmd.model.node import Availability, Role
from swarmd.net.addresses import join_address, split_address
from swarmd.ports import Address, Credentials, Disk, Timestamp
from swarmd.ports.disk import FOLDERS

NAME = "node.json"
#: For a node whose files are damaged.  The rest of the directory says whose data this host has.
REJOIN_STEPS = (
    f"move only {NAME}, raft and agent out of the state directory, and start swarmd. On another "
    "manager run `swarmd node demote NODE` for this node, or `swarmd recover` if this was one of "
    "two managers. Join again. When the old node is shown as down, run `swarmd node rm ID` for it. "
    "If this was the only manager, restore a backup instead of joining: `swarmd restore FILE`"
)
#: File formats: with unencrypted keys, and with encrypted keys.
OPEN_FORMAT = 1
SEALED_FORMAT = 2
RAFT_KEY_BYTES = 32


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The node's ids, keys and addresses, which persist across daemon restarts."""

    format: int = OPEN_FORMAT
    node_id: NodeID
    cluster_id: ClusterID
    #: the role that the certificate has
    role: Role
    certificate: str
    key: str
    #: PEM of the roots that this node trusts
    trusted: str
    #: "host:port" bound for managers and agents, and as others reach it
    listen_address: str
    advertise_address: str
    #: the host had the advertised address at the last check; False for an address that only leads
    #: to the host, such as a cloud's public address or a router's
    is_address_own: bool = False
    #: the node's original address if it has moved; it returns when the host has that address again
    home: str = ""
    #: address for VXLAN; empty = the advertised one
    data_path_address: str = ""
    #: managers last known
    managers: tuple[ManagerAddress, ...] = ()
    gossip_keys: tuple[bytes, ...] = ()
    #: id of this disk among the raft members; empty on a worker
    raft_id: str = ""
    #: key under which journal and snapshots are sealed
    raft_key: bytes = b""
    #: the previous key, which some of those files may still use; empty if there is none
    former_raft_key: bytes = b""
    #: `swarm init` has not finished; the next start undoes it
    is_founding: bool = False
    #: availability that a joining node asked for
    availability: Availability = Availability.ACTIVE
    #: as the leader last said
    demoted: tuple[Demoted, ...] = ()
    #: the epoch of the swarm that this node takes part in (`Cluster.begun_at`)
    begun_at: Timestamp = 0
    #: this manager's recovery or restore has not finished; the next start resumes it
    is_beginning_anew: bool = False
    #: the certificate's key was once on this disk unencrypted, so it must be replaced
    is_key_to_change: bool = False
    #: what the keys are sealed with on the disk; the key itself is not written
    lock: Lock = Lock()
    #: the keys of a locked manager, as `sealed_keys` wrote them; the fields above have none then
    sealed: bytes = b""

    def __repr__(self) -> str:
        return redacted(self, "key", "gossip_keys", "raft_key", "former_raft_key")

    @property
    def is_locked(self) -> bool:
        """Whether the node's keys are still encrypted with the unlock key."""
        return bool(self.sealed)

    def at(self, listen: Address, advertise: Address) -> "Identity":
        """A copy of this identity with other listen and advertise addresses."""
        return msgspec.structs.replace(
            self,
            listen_address=listen,
            advertise_address=advertise,
            is_address_own=False,
            home="",
        )

    @property
    def credentials(self) -> Credentials:
        """The node's TLS certificate, private key and trusted roots."""
        return Credentials(certificate=self.certificate, key=self.key, trusted=self.trusted)

    @property
    def host(self) -> str:
        """The advertised address without its port."""
        return split_address(Address(self.advertise_address))[0]

    @property
    def own_door(self) -> Address:
        """The address at which the node's port is reachable from its own machine."""
        if self.is_address_own:
            return Address(self.advertise_address)
        host, port = split_address(Address(self.listen_address))
        if not host or ipaddress.ip_address(host).is_unspecified:
            host = "::1" if ":" in host else "127.0.0.1"
        return join_address(host, port)


def load(disk: Disk) -> Identity | None:
    """Read the identity from disk; None if the node is in no swarm.  Raises StateError."""
    content = disk.read(NAME)
    if content is None:
        return None
    try:
        identity = msgspec.json.decode(content, type=Identity)
    except UNREADABLE as error:
        raise StateError(
            f"{NAME} in the state directory cannot be read ({error}): put an intact copy of it "
            f"there. Without one, {REJOIN_STEPS}"
        ) from error
    if identity.format > SEALED_FORMAT:
        raise StateError(f"{NAME} was written by a newer swarmd: upgrade this one")
    return identity


def write(disk: Disk, identity: Identity) -> None:
    """Write the identity durably, as given.  `sealed_keys.save` encrypts the keys first if needed."""
    disk.write(NAME, msgspec.json.format(msgspec.json.encode(identity), indent=1))


def wipe(disk: Disk) -> None:
    """Delete the swarm's files, the identity first so that an interrupted wipe leaves no node.

    Other files in the state directory, such as a backup, are kept.
    """
    disk.delete(NAME)
    for name in disk.list():
        if name.startswith(FOLDERS):
            disk.delete(name)
