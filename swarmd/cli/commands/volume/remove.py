"""`swarmd volume rm`: deletes unused volumes on any node.

An *old copy* is a volume that a move, restore or import has left behind.  That of a move can be
deleted while a current copy exists.  The others may have writes that exist nowhere else, so the
command asks first.  An *orphan* is a volume that no service mounts.  It may be the only copy of its
data, so deleting it needs `--force`.
"""

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import click

from swarmd.cli.command import Session, SeveralError, command, switch
from swarmd.cli.flags.project import project_flags
from swarmd.client.http import Client, Json, filters, path
from swarmd.errors import InvalidArgumentError, NotFoundError, PreconditionError, SwarmError
from swarmd.lib.printable import one_line
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.writers import advise_on_holders
lazy from swarmd.cli.commands._replacing import can_ask, confirm
lazy from swarmd.deploy.project import Asked, NoProjectError, find
lazy from swarmd.deploy.up import relabel
lazy from swarmd.model.storage.operation import KEPT_SUFFIX

_OLD_COPY = "old copy"
_ORPHAN = "orphan"
_IDLE = "idle"


@command("rm", "[VOLUME...]", count=(0, None))
@project_flags(with_profile=False)
@click.option("--node", default="", help="Remove only this node's copies")
@switch("--old-copies", text="Remove the project's old copies, instead of naming volumes")
@switch(
    "--all-projects", text="With --old-copies: those of all projects, even in a project's folder"
)
@switch("--force", text="Also remove an unused volume whose data may exist nowhere else")
@switch("--dry-run", text="Show what would be removed")
def rm(session: Session, names: list[str], /, *, node: str, **flags: Any) -> None:
    """Delete the old copies of volumes, on any node.

    In a project's folder, --old-copies takes only that project's, and elsewhere all.  The command
    asks before it deletes what a restore or an import has set aside.

    An orphan, such as the data of a project after `swarmd down`, needs --force.  So does an old copy
    while no node lists the current one.  A volume that a service or a container has is never removed.
    """
    if flags["old_copies"] == bool(names):
        raise InvalidArgumentError("name volumes from `swarmd volume ls`, or give --old-copies")
    project = _find_project(session, flags)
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
    if flags["old_copies"]:
        copies = _select_old_copies(client, project, volumes, listing["Volumes"])
    else:
        copies = []
        for name in dict.fromkeys(names):
            try:
                copies += _select_copies(name, volumes)
            except SwarmError as error:
                problems.append(str(error))
    errors = list(_remove_all(client, copies, listing["Volumes"], flags))
    # The last error becomes the cause of the `SeveralError`.  If its message ends with that error's
    # text, that error's suggested steps are printed too.
    if problems := [*problems, *map(str, errors)]:
        cause = errors[-1] if errors else None
        raise SeveralError([one_line(problem) for problem in problems]) from cause


def _find_project(session: Session, flags: Mapping[str, Any]) -> str:
    """Return the project to which --old-copies is limited, or "" if there is no such limit."""
    asked = Asked.from_flags(flags)
    names_project = asked != Asked()
    if names_project and flags["all_projects"]:
        raise InvalidArgumentError("name one project, or give --all-projects, but not both")
    if (names_project or flags["all_projects"]) and not flags["old_copies"]:
        raise InvalidArgumentError("projects select only --old-copies: name just the volumes")
    if flags["all_projects"] or not flags["old_copies"]:
        return ""
    try:
        project = find(asked, os.environ, _warn, needs_files=False)
    except NoProjectError:
        return ""
    session.follow_pin(project.pin)
    return project.name


def _select_old_copies(
    client: Client, project: str, volumes: Sequence[Json], everywhere: Sequence[Json]
) -> list[Json]:
    """Return the old copies among `volumes`, of one project or of all, and name those that stay."""
    copies = [volume for volume in volumes if volume["State"] == _OLD_COPY]
    copies.sort(key=lambda copy: copy["Name"])
    if not project:
        return copies
    listed = client.list("/services", filters({"label": [f"{NAMESPACE_LABEL}={project}"]}))
    services = {service["Spec"]["Name"] for service in listed}
    own = [copy for copy in copies if _is_of_project(copy, everywhere, project, services)]
    if others := sorted({copy["Name"] for copy in copies if copy not in own}):
        _warn(f"These are not of {project}, and stay without --all-projects: {', '.join(others)}")
    return own


def _is_of_project(
    copy: Json, volumes: Sequence[Json], project: str, services: Collection[str]
) -> bool:
    """Whether the project owns the copy's data, or is the only user of data that no stack owns.

    A copy that was set aside has no owner of its own.  Names prove nothing: `shop_eu_data` may be of
    `shop` or of `shop_eu`.
    """
    if copy.get("Stack"):
        return bool(copy["Stack"] == project)
    original_name = KEPT_SUFFIX.sub("", copy["Name"])
    originals = [volume for volume in volumes if volume["Name"] == original_name]
    if owners := {volume["Stack"] for volume in originals if volume.get("Stack")}:
        return owners == {project}
    users = {user.partition(".")[0] for volume in originals for user in volume["UsedBy"]}
    return bool(users) and users.issubset(services)


def _remove_all(
    client: Client, copies: Sequence[Json], volumes: Sequence[Json], flags: Mapping[str, Any]
) -> Iterator[SwarmError]:
    """Remove what may be removed, and yield an error for each refusal or failure."""
    removable = []
    for copy in copies:
        try:
            if not flags["force"]:
                _check_superseded(copy, volumes)
            _check_detached(copy)
            removable.append(copy)
        except SwarmError as error:
            yield error
    unique = [] if flags["force"] else list(filter(_has_own_writes, removable))
    if unique and not flags["dry_run"]:
        try:
            _confirm_loss(unique)
        except PreconditionError as error:
            yield error
            if can_ask():  # The user has said no, and was told that nothing is changed.
                return
            removable = [copy for copy in removable if copy not in unique]
    for copy in removable:
        try:
            if not flags["dry_run"]:
                _remove(client, copy)
        except SwarmError as error:
            yield error
            continue
        text = f"{'Would remove' if flags['dry_run'] else 'Removed'} {_describe(copy)}"
        remark = ", after asking" if flags["dry_run"] and copy in unique else ""
        click.echo(one_line(f"{text} ({copy['State']}){remark}."))


def _has_own_writes(copy: Json) -> bool:
    """Whether the copy may have writes that exist nowhere else.  A manager before 0.7 does not say."""
    return bool(copy.get("HasOwnWrites", KEPT_SUFFIX.search(copy["Name"])))


def _confirm_loss(copies: Sequence[Json]) -> None:
    """Raise PreconditionError unless the user agrees to delete these copies."""
    problem = f"{', '.join(map(_describe, copies))} may have writes that exist nowhere else"
    confirm(one_line(problem), "delete those writes for good", "--force")


def _warn(text: str) -> None:
    click.echo(one_line(text), err=True)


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
