"""`swarmd volume rm`: deletes unused volumes on any node.

An *old copy* is a volume that a move or restore has left behind, and can be deleted while a current
copy exists.  An *orphan* is a volume that no service mounts.  It may be the only copy of its data,
so deleting it needs `--force`.
"""

from collections.abc import Sequence

import click

from swarmd.cli.command import Session, SeveralError, command, switch
from swarmd.client.http import Client, Json, path
from swarmd.deploy.up import relabel
from swarmd.errors import InvalidArgumentError, NotFoundError, PreconditionError, SwarmError
from swarmd.lib.printable import one_line
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.operation import KEPT_SUFFIX
from swarmd.model.storage.writers import advise_on_holders

_OLD_COPY = "old copy"
_ORPHAN = "orphan"
_IDLE = "idle"


@command("rm", "[VOLUME...]", count=(0, None))
@click.option("--node", default="", help="Remove only this node's copies")
@switch("--old-copies", text="Remove all old copies, instead of naming volumes")
@switch("--force", text="Also remove an unused volume whose data may exist nowhere else")
@switch("--dry-run", text="Show what would be removed")
def rm(session: Session, names: list[str], /, *, node: str, **flags: bool) -> None:
    """Delete the old copies of volumes, on any node.

    An orphan, such as the data of a project after `swarmd down`, needs --force.  So does an old copy
    while no node lists the current one.  A volume that a service or a container has is never removed.
    """
    if flags["old_copies"] == bool(names):
        raise InvalidArgumentError("name volumes from `swarmd volume ls`, or give --old-copies")
    client = session.client
    # Only a leader answers these requests.  A manager that is cut off might mistake the current
    # copy for an old one.
    nodes = [client.get(path("nodes", node))] if node else client.list("/nodes")
    node_ids = {listed_node["ID"] for listed_node in nodes}
    listing = client.get("/swarmd/volumes")
    volumes = [volume for volume in listing["Volumes"] if volume["NodeID"] in node_ids]
    problems = [
        f"the volumes on {_get_node_name(missing)} stay, because {missing['Error']}: try again later"
        for missing in listing["Missing"]
        if missing["NodeID"] in node_ids
    ]
    old_copy_names = sorted({volume["Name"] for volume in volumes if volume["State"] == _OLD_COPY})
    # The last error becomes the cause of the final `SeveralError`.  If the final message ends with
    # this error's text, this error's suggested steps are printed too.
    last_error = None
    for name in dict.fromkeys(names or old_copy_names):
        try:
            copies = _select_copies(name, volumes)
        except SwarmError as error:
            problems.append(str(error))
            continue
        for copy in copies:
            try:
                if not flags["force"]:
                    _check_superseded(copy, listing["Volumes"])
                _check_detached(copy)
                if not flags["dry_run"]:
                    _remove(client, copy)
                verb = "Would remove" if flags["dry_run"] else "Removed"
                click.echo(one_line(f"{verb} {_describe(copy)} ({copy['State']})."))
            except SwarmError as error:
                problems.append(str(error))
                last_error = error
    if problems:
        raise SeveralError([one_line(problem) for problem in problems]) from last_error


def _get_node_name(row: Json) -> str:
    return str(row["Hostname"] or row["NodeID"])


def _describe(volume: Json) -> str:
    return f"volume {volume['Name']} on {_get_node_name(volume)}"


def _select_copies(name: str, volumes: Sequence[Json]) -> list[Json]:
    """Return the old copies with this name, or else its only copy.  Raises SwarmError."""
    copies = [volume for volume in volumes if volume["Name"] == name]
    if not copies:
        raise NotFoundError("volume", name, hint="write its name as `swarmd volume ls` shows it")
    if old_copies := [copy for copy in copies if copy["State"] == _OLD_COPY]:
        return old_copies
    if len(copies) > 1:
        nodes = " and ".join(sorted(map(_get_node_name, copies)))
        raise InvalidArgumentError(f"{nodes} each have a volume {name}: choose one with --node")
    (only_copy,) = copies
    has_only_foreign_users = only_copy["UsedBy"] == only_copy.get("ForeignContainers")
    if only_copy["State"] == _IDLE and has_only_foreign_users:
        _check_detached(only_copy)
    if only_copy["State"] != _ORPHAN:
        users = ", ".join(only_copy["UsedBy"])
        raise PreconditionError(
            f"{_describe(only_copy)} is used by {users}, so it stays: "
            "`swarmd volume ls --orphans` lists what can be removed"
        )
    return copies


def _check_detached(copy: Json) -> None:
    """Raise PreconditionError if a container outside the swarm has the volume mounted."""
    if containers := copy.get("ForeignContainers"):
        reason, steps = advise_on_holders(containers, _get_node_name(copy))
        raise PreconditionError(f"{_describe(copy)} stays, because {reason}").with_steps(*steps)


def _check_superseded(copy: Json, volumes: Sequence[Json]) -> None:
    """Raise PreconditionError unless the volume is an old copy of data that has a current copy."""
    original_name = KEPT_SUFFIX.sub("", copy["Name"])
    has_current = any(
        volume["Name"] == original_name and volume["State"] != _OLD_COPY for volume in volumes
    )
    if copy["State"] != _OLD_COPY or not has_current or copy.get("HasLoss"):
        raise PreconditionError(
            f"{_describe(copy)} may be the only copy of its data, so it stays. "
            "Only if that data is no longer wanted, add --force"
        )


def _remove(client: Client, volume: Json) -> None:
    node_id = volume["NodeID"]
    label = old_copy_label(volume["Name"])
    query = {"node": node_id, "ended-tasks": "1"}
    client.delete(path("swarmd", "volumes", volume["Name"]), query)
    if label in client.get(path("nodes", node_id))["Spec"]["Labels"]:
        relabel(client, node_id, remove=[label])
