"""Decides which manager a command tries next, and whether the command may use a host.

The hosts come from the files of the module `remembered`.  This module does no I/O.
"""

from collections.abc import Mapping
from enum import Enum
from typing import Any, NamedTuple

from swarmd.wire.errors import NO_LEADER_WARNING

#: A host that has failed is tried last for this long, so that not every command waits for it.
AVOIDED_S = 120.0


class Usability(Enum):
    """What a host is good for."""

    #: a manager of the swarm that has a leader
    MANAGER = "manager"
    #: a manager without a leader, which can still say what is wrong if no manager has one
    LEADERLESS = "leaderless"
    #: the first host (`Record.host`), if it cannot show which swarm it belongs to
    LAST_RESORT = "last resort"
    #: only for the commands that act on this very host
    WORKER = "worker"
    NONE = "none"


class Verdict(NamedTuple):
    """The result of trying a host."""

    usability: Usability
    #: What is wrong, as a phrase that follows the host's name.
    trouble: str = ""
    remedy: str = ""


class Record(NamedTuple):
    """What this machine knows of its swarm.  Only `host` and `logins` are always known."""

    #: the manager that is tried first
    host: str
    #: the ssh:// address of each node that `node add` has seen, by its id, also of other swarms
    logins: Mapping[str, str]
    cluster_id: str = ""
    manager_ids: tuple[str, ...] = ()
    #: when each host last failed, in seconds since 1970
    failed_at: Mapping[str, float] = {}
    #: Whether the last login was slow.  A short timeout would then only make the next one fail.
    is_slow: bool = False

    @property
    def first_id(self) -> str:
        """The id that `host` had when it was last added; empty if none is recorded."""
        for node_id, host in reversed(list(self.logins.items())):
            if host == self.host:
                return node_id
        return ""


def parse_record(stored: Mapping[str, Any], logins: Mapping[str, Any]) -> Record:
    """Read the files `swarm` and `logins`.  Raises ValueError or TypeError."""
    return Record(
        host=str(stored["Host"]),
        logins={node_id: f"ssh://{login}" for node_id, login in logins.items()},
        cluster_id=str(stored.get("ClusterID", "")),
        manager_ids=tuple(map(str, stored.get("Managers", ()))),
        failed_at={host: float(at) for host, at in dict(stored.get("FailedAt", {})).items()},
        is_slow=bool(stored.get("IsSlow")),
    )


def format_record(record: Record) -> dict[str, Any]:
    """The content of the file `swarm`."""
    fields = {
        "Host": record.host,
        "ClusterID": record.cluster_id,
        "Managers": list(record.manager_ids),
        "FailedAt": dict(record.failed_at),
        "IsSlow": record.is_slow,
    }
    return {key: value for key, value in fields.items() if value}


def list_candidates(record: Record, now: float) -> list[str]:
    """The hosts to try, in order.  While the managers are not known, any login may lead to one."""
    others = (
        host
        for node_id, host in record.logins.items()
        if node_id in record.manager_ids or not record.manager_ids
    )
    hosts = dict.fromkeys((record.host, *others))
    return sorted(hosts, key=lambda host: is_avoided(record, host, now))


def is_avoided(record: Record, host: str, now: float) -> bool:
    """Whether the host has failed a moment ago."""
    return host in record.failed_at and 0 <= now - record.failed_at[host] < AVOIDED_S


def judge(record: Record, host: str, swarm: Mapping[str, Any], *, knows_first: bool) -> Verdict:
    """Judge a host by the `Swarm` of its `/info`.

    `knows_first` says that its swarm has the node `record.first_id`, although not as a manager.
    """
    # A host that is locked or in no swarm cannot prove that it belongs to this swarm.  Only the
    # first host is used then, because the user expects that one.
    unproven = Usability.LAST_RESORT if host == record.host else Usability.NONE
    if swarm.get("LocalNodeState") == "locked":
        return Verdict(unproven, "is locked", f"run `swarmd -H {host} swarm unlock`")
    if not swarm.get("NodeID"):
        return Verdict(unproven, "is in no swarm")
    if not (_is_member(record, host, swarm) or knows_first):
        return Verdict(Usability.NONE, "belongs to another swarm")
    if not swarm.get("ControlAvailable") and swarm["NodeID"] not in _list_manager_ids(swarm):
        return Verdict(Usability.WORKER, "is a worker")
    warnings = swarm.get("Warnings") or ()
    has_leader = swarm.get("ControlAvailable") and NO_LEADER_WARNING not in warnings
    if swarm.get("Error") or not has_leader:
        return Verdict(Usability.LEADERLESS, "has no contact with a leader")
    return Verdict(Usability.MANAGER)


def _is_member(record: Record, host: str, swarm: Mapping[str, Any]) -> bool:
    """Whether the host belongs to the recorded swarm.

    This uses the best evidence that the record has: the cluster's id, else the managers' ids, else
    the ids of the logins.
    """
    if record.cluster_id and swarm.get("Cluster"):
        return bool(swarm["Cluster"]["ID"] == record.cluster_id)
    # A node's id is valid in one swarm only.
    node_ids = {swarm["NodeID"], *_list_manager_ids(swarm)}
    if record.manager_ids:
        return not node_ids.isdisjoint(record.manager_ids)
    if host == record.host:
        # The first host may have left and joined again under a new id, so any known id will do.
        return not record.first_id or not node_ids.isdisjoint(record.logins)
    return record.first_id in node_ids


def _list_manager_ids(swarm: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(sorted(manager["NodeID"] for manager in swarm.get("RemoteManagers") or ()))


def learn(record: Record, swarm: Mapping[str, Any]) -> Record:
    """Return the record, updated with the cluster id and the managers that a member reports."""
    return record._replace(
        cluster_id=(swarm.get("Cluster") or {}).get("ID", record.cluster_id),
        manager_ids=_list_manager_ids(swarm) or record.manager_ids,
    )


def describe_choice(record: Record, host: str, verdicts: Mapping[str, Verdict]) -> str:
    """Return the note that names a stand-in manager, and what was wrong with those tried before."""
    troubles = [
        f"{other} {verdict.trouble}" for other, verdict in verdicts.items() if other != host
    ]
    if not troubles and host != record.host:
        troubles = [f"{record.host} failed a moment ago"]
    reason = f", because {' and '.join(troubles)}" if troubles else ""
    return f"Using the manager {host}{reason}."


def describe_failure(verdicts: Mapping[str, Verdict]) -> str:
    """A line for each host that was tried."""
    return "\n".join(
        f"  {host} {verdict.trouble}{f': {verdict.remedy}' if verdict.remedy else ''}"
        for host, verdict in verdicts.items()
    )
