"""What a node keeps on its disk about itself: `node.json` in the state directory, mode 0600.

The file is written whole and durably before anything relies on it.  If it is unreadable or from a
newer version, the daemon stops with an error, because guessing could give an existing node a new
identity.
"""

import ipaddress

import msgspec

from swarmd.errors import StateError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.lib.decoding import UNREADABLE
from swarmd.lib.redact import redacted
from swarmd.model.assignment import ManagerAddress
from swarmd.model.cluster import Demoted, Lock
from swarmd.model.ids import ClusterID, NodeID
from swarmd.model.node import Availability, Role
from swarmd.model.node_steps import (
    advise_continuing_alone,
    advise_demoting,
    advise_joining,
    advise_removing,
    advise_restoring_swarm,
)
from swarmd.net.addresses import join_address, split_address
from swarmd.ports import Address, Credentials, Disk, Timestamp
from swarmd.ports.disk import FOLDERS

NAME = "node.json"
#: Advice for a node with damaged files.  The rest of the state directory must stay, because it
#: records whose data this host has.
SET_STATE_ASIDE = (
    f"move only {NAME}, raft and agent out of the state directory (/var/lib/swarmd by default)"
)


def advise_on_damage(reference: str, role: Role) -> tuple[NextStep, ...]:
    """Return the steps for a node whose files are damaged.  It joins again in this `role`."""
    rejoining = chain_steps(
        advise_joining("this host", ", on a manager", role=role),
        advise_removing(reference, "the old node", ", when it is shown as down"),
    )
    return (
        chain_steps(
            NextStep(f"{SET_STATE_ASIDE}, and start swarmd"),
            advise_demoting(reference, "demote this node, on another manager"),
            rejoining,
        ),
        chain_steps(
            NextStep("if this was one of two managers, move those files and start swarmd"),
            advise_continuing_alone("let the other one continue alone"),
            rejoining,
        ),
        chain_steps(
            NextStep("if this was the only manager, move those files and start swarmd"),
            advise_restoring_swarm("restore a backup instead of joining", host=""),
        ),
    )


#: The advice for a node whose id and role cannot be read.
REJOIN_STEPS = str(Advice("", advise_on_damage("ID", Role.WORKER)))
#: The format of a file with unencrypted keys.
OPEN_FORMAT = 1
#: The format of a file with encrypted keys.
SEALED_FORMAT = 2
RAFT_KEY_BYTES = 32


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The node's ids, keys and addresses, which persist across daemon restarts."""

    format: int = OPEN_FORMAT
    node_id: NodeID
    cluster_id: ClusterID
    #: The role that the certificate states.
    role: Role
    certificate: str
    key: str
    #: The root certificates that this node trusts, as PEM.
    trusted: str
    #: The "host:port" at which the node listens for managers and agents.
    listen_address: str
    #: The "host:port" at which other nodes reach it.
    advertise_address: str
    #: Whether the host had the advertised address at the last check.  It is False for an address
    #: that only leads to the host, such as a cloud's public address or a router's.
    is_address_own: bool = False
    #: The node's original address if the node has moved to another, and otherwise empty.  The node
    #: moves back when the host has the original address again.
    home: str = ""
    #: The address for VXLAN, or empty to use the advertised one.
    data_path_address: str = ""
    #: The managers as last known.
    managers: tuple[ManagerAddress, ...] = ()
    gossip_keys: tuple[bytes, ...] = ()
    #: This disk's id among the Raft members.  It is empty on a worker.
    raft_id: str = ""
    #: The key with which the journal and snapshots are encrypted.
    raft_key: bytes = b""
    #: The previous `raft_key`, if any, which parts of the journal or snapshots may still use.
    former_raft_key: bytes = b""
    #: Whether `swarm init` has not finished.  The next start then undoes it.
    is_founding: bool = False
    #: The availability that the node asked for when it joined.
    availability: Availability = Availability.ACTIVE
    #: The demoted managers, as the leader last reported them.
    demoted: tuple[Demoted, ...] = ()
    #: The start time of the swarm's epoch that this node takes part in (`Cluster.begun_at`).  A
    #: recovery or a restore of the swarm begins a new epoch.
    begun_at: Timestamp = 0
    #: Whether this manager's recovery or restore has not finished.  The next start resumes it.
    is_beginning_anew: bool = False
    #: The swarm's feature level, as last heard.  It is 0 until a leader of 0.7 or later has told it.
    swarm_level: int = 0
    #: Whether the certificate's key was once on this disk unencrypted, and must be replaced.
    is_key_to_change: bool = False
    #: The lock that encrypts the keys on the disk.  Its own key is never written.
    lock: Lock = Lock()
    #: The encrypted keys of a locked manager (`sealed_keys`).  The key fields above are then empty.
    sealed: bytes = b""

    def __repr__(self) -> str:
        return redacted(self, "key", "gossip_keys", "raft_key", "former_raft_key")

    @property
    def is_locked(self) -> bool:
        """Whether the node's keys are still encrypted with the unlock key."""
        return bool(self.sealed)

    def at(self, listen: Address, advertise: Address) -> Identity:
        """Return a copy of this identity with other listen and advertise addresses."""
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
    """Read the identity from disk.  Return None if the node is in no swarm.  Raises StateError."""
    content = disk.read(NAME)
    if content is None:
        return None
    try:
        identity = msgspec.json.decode(content, type=Identity)
    except UNREADABLE as error:
        raise StateError(
            f"{NAME} in the state directory cannot be read ({error}): put an intact copy of it "
            f"there. Without one: {REJOIN_STEPS}"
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
