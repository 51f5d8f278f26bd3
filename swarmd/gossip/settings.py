"""Gossip's settings.  A small cluster detects a dead node in 1 to 1.5 seconds."""

import msgspec

from swarmd.ports import Seconds


class GossipSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Intervals, timeouts and counts.  Unless noted, they are memberlist's for a local network."""

    #: one member is probed per interval (memberlist: 1 s; swarmd must detect failures sooner)
    probe_interval_s: Seconds = 0.3
    #: after this time without an Ack, other members are asked to probe the target
    probe_timeout_s: Seconds = 0.1
    #: how many members are asked
    indirect_count: int = 3
    #: interval at which pending updates are sent to a few members
    gossip_interval_s: Seconds = 0.1
    #: how many members get them each time
    gossip_count: int = 3
    #: minimum suspicion timeout, in probe intervals per power of ten of nodes
    suspicion_multiplier: float = 2.0
    #: the maximum suspicion timeout, as a multiple of the minimum; memberlist uses 6, but here a
    #: node's session with the leader confirms its death
    suspicion_stretch: float = 4 / 3
    #: confirmations that reduce the timeout to its minimum
    confirmations: int = 2
    #: the interval at which a digest of the table is compared with one member (memberlist sends
    #: whole tables every 30 s)
    sync_interval_s: Seconds = 5.0
    #: retry interval for dead members and silent seeds, which heals partitions
    reconnect_interval_s: Seconds = 1.0
    #: how long dead members are retried (networkdb: 24 h)
    forget_s: Seconds = 24 * 3600.0
    #: the size limit of the table, so that invented members cannot fill the memory
    most_members: int = 50_000


DEFAULTS = GossipSettings()
