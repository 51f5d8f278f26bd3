"""Stores, on the user's machine, how to reach the swarm that a take-over moves to swarmd.

The swarm's address is stored before anything changes, so that `swarm hand-back`, which undoes the
move, finds the hosts after any interruption.
"""

from pathlib import Path

from swarmd.cli.commands.hosts import finishing, remote
from swarmd.cli.commands.swarm_mode._record import Record
from swarmd.client import manager_choice, named_swarms, remembered
from swarmd.errors import PreconditionError


def check_name(name: str, swarm_id: str) -> None:
    """Raise PreconditionError if this machine already uses `name` for another swarm."""
    stored_swarm = remembered.read(named_swarms.record_name(name))
    if stored_swarm and stored_swarm.get("ClusterID") != swarm_id:
        raise PreconditionError(
            f"this machine's commands go to another swarm, at {stored_swarm.get('Host')}: give this one a "
            "name of its own with --new-swarm NAME"
        )


def remember(record: Record, name: str) -> str:
    """Store the ssh logins and the managers.  Return a sentence that says where commands now go."""
    logins = {node.id: node.login for node in record.nodes}
    remembered.keep("logins", remembered.read("logins") | logins)
    swarm_address = manager_choice.Record(
        host=remote.url(record.managers[0].login),
        logins={},
        cluster_id=record.swarm_id,
        manager_ids=tuple(sorted(node.id for node in record.managers)),
    )
    return finishing.remember(swarm_address, name)


def forget(record: Record) -> None:
    """Delete this machine's names for the swarm, after the hosts have returned to Docker."""
    for name in (named_swarms.DEFAULT, *named_swarms.list_names()):
        record_name = named_swarms.record_name(name)
        if remembered.read(record_name).get("ClusterID") == record.swarm_id:
            Path(remembered.file(record_name)).unlink()
