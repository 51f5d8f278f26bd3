"""`swarmd swarm hand-back`: returns the hosts to the Docker swarm that a take-over has set aside.

A take-over (`node add --take-over`) moves the hosts to swarmd, and keeps the state of Docker's
swarm in a renamed folder.  It also leaves a `Record` on each manager, with the stage that was
reached.  This command continues from that stage, and starts each replica on the node with its data.
"""

import time
from collections.abc import Iterator
from pathlib import Path

import click
lazy import msgspec

from swarmd.cli.command import Session, SeveralError, command, switch
from swarmd.client import named_swarms, remembered
from swarmd.client.operations import OPERATIONS
from swarmd.client.polling import retry
from swarmd.defaults import API_HOST
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.model.storage.operation import Action
lazy from swarmd.cli.commands.hosts import remote
lazy from swarmd.cli.commands.swarm_mode import _addressing, _docker, _swarmd
lazy from swarmd.cli.commands.swarm_mode._back_plan import (
    BackPlan,
    check_host,
    check_nodes,
    plan_back,
)
lazy from swarmd.cli.commands.swarm_mode._engines import connect_engine, read_host
lazy from swarmd.cli.commands.swarm_mode._record import FILE, Record, Stage, parse_record
lazy from swarmd.cli.commands.swarm_mode._site import (
    Site,
    ask_for_key,
    confirm,
    read_newest_record,
    wait,
)
lazy from swarmd.client.docker_swarm import read_objects

#: These operations change no volume, so the hand-back may end them.
_HARMLESS_ACTIONS = (Action.BACKUP, Action.PRUNE)
#: The timeout of the final wait for Docker's tasks.  It is short, because `_docker.bring_back` has
#: already waited for them.
_LAST_WAIT_S = 30.0
_NO_RECORD = (
    "no Docker swarm was set aside here by `swarmd node add --take-over`. If that has run on another "
    "machine, name one of the former managers: `swarmd -H ssh://USER@HOST swarm hand-back`"
)


@command("hand-back")
@switch("--dry-run", text="Show the plan, without changing anything")
@switch("-y", "--yes", text="Do not ask")
def hand_back(session: Session, args: list[str], *, dry_run: bool, yes: bool) -> None:
    """Return to the Docker swarm that `node add --take-over` has set aside, with the current data.

    It shows its plan, and asks.  After an interruption, run it again.  For a Compose project, see
    `swarmd down --hand-back`.
    """
    del args
    site = Site(_find_record(session), unlock_key="")
    if _swarmd.has_started(site):
        plan = _plan(site)
        remote.refuse(plan.refusals)
        lines = plan.lines
    else:
        plan = None
        lines = [
            "An earlier command was interrupted. Docker's swarm returns, with the current data."
        ]
    for line in lines:
        remote.say(line)
    if dry_run:
        click.echo(remote.UNCHANGED)
        return
    site.unlock_key = ask_for_key(site.record.key_digest)
    confirm("Return to Docker's swarm?", is_given=yes)
    if plan and site.record.stage is not Stage.HALTING:
        site.advance(Stage.HALTING, nodes=plan.record.nodes, running=plan.record.running)
    return_to_docker(site)


def return_to_docker(site: Site) -> None:
    """Bring Docker's swarm back from any stage but MOVED, and wait for its tasks.  Raises SwarmError."""
    if site.record.stage is Stage.HALTING:
        _halt(site)
    try:
        _docker.bring_back(site)
    except (SwarmError, OSError) as error:
        raise PreconditionError(
            f"{error}\nThe way back is not complete. Mend that, and run `swarmd swarm hand-back`."
        ) from error
    _addressing.forget(site.record)
    remote.say("Docker's swarm is back.")
    manager = connect_engine(site.record.managers[0].login)
    wait(lambda: site.describe_shortage(manager, "docker"), _LAST_WAIT_S)
    remote.say("Its services run.")


def _halt(site: Site) -> None:
    """Stop the services, and plan again: only after they have stopped can the data no longer move."""
    _swarmd.halt(site)
    plan = _plan(site)
    if plan.refusals:
        _swarmd.resume(site)
        site.advance(Stage.MOVED)
        raise SeveralError([*plan.refusals, "The services start again under swarmd."])
    _swarmd.pause_nodes(site)
    site.advance(
        Stage.LEAVING,
        nodes=plan.record.nodes,
        shutdowns=plan.record.shutdowns,
        placements=plan.record.placements,
    )


def _plan(site: Site) -> BackPlan:
    record = site.record
    manager = _swarmd.connect_manager(site)
    lists = retry(lambda: read_objects(manager))
    remote.refuse(list(check_nodes(record, lists["nodes"])))
    present_ids = {node["ID"] for node in lists["nodes"]}
    nodes = [node for node in record.nodes if node.id in present_ids]
    hosts = remote.run_on_each(read_host, [node.login for node in nodes])
    problems = [
        text for node, host in zip(nodes, hosts, strict=True) for text in check_host(node, host)
    ]
    problems += [
        f"The {operation['Title']} is under way: see `swarmd volume ps`."
        for operation in retry(lambda: manager.get(OPERATIONS))["Operations"]
        if operation["Phase"] not in ("done", "failed")
        and operation["Action"] not in _HARMLESS_ACTIONS
    ]
    problems += _swarmd.list_left_data(manager)
    inventories = {node.id: host.inventory for node, host in zip(nodes, hosts, strict=True)}
    plan = plan_back(
        record, retry(lambda: manager.get("/swarm")), lists, inventories, time.time_ns()
    )
    return BackPlan(plan.record, plan.lines, [*problems, *plan.refusals])


def _find_record(session: Session) -> Record:
    """Return the former managers' newest record, with the logins that this machine knows."""
    logins = remembered.read("logins")

    def with_own_logins(record: Record) -> Record:
        nodes = (
            msgspec.structs.replace(node, login=logins.get(node.id, node.login))
            for node in record.nodes
        )
        return msgspec.structs.replace(record, nodes=tuple(nodes))

    first_record = next(_iter_records(session), None)
    if first_record is None:
        raise PreconditionError(_NO_RECORD)
    records = [first_record]
    for manager in with_own_logins(first_record).managers:
        try:
            records += filter(None, [read_newest_record([manager.login])])
        except UnavailableError as error:
            if first_record.stage is not Stage.MOVED:
                # After a finished move, the plan decides whether this host is needed.
                raise PreconditionError(f"{error} All hosts are needed.") from error
    return with_own_logins(max(records, key=lambda record: record.sequence))


def _iter_records(session: Session) -> Iterator[Record]:
    """Yield the records on the host that the command goes to, and on the swarm's other managers."""
    if session.host == API_HOST:
        try:
            yield parse_record(Path(FILE).read_text(encoding="utf-8"), "this host")
        except PermissionError as error:
            raise PreconditionError(f"only root can read {FILE}: run this as root") from error
        except FileNotFoundError:
            return
    if not session.host.startswith("ssh://"):
        return
    logins = remembered.read("logins")
    stored_swarm = named_swarms.read_record(session.swarm) if session.swarm else {}
    manager_logins = (
        logins[node_id] for node_id in stored_swarm.get("Managers", ()) if node_id in logins
    )
    errors = []
    for login in dict.fromkeys((session.host.removeprefix("ssh://"), *manager_logins)):
        try:
            yield from filter(None, [read_newest_record([login])])
        except UnavailableError as error:
            errors.append(error)
    if errors:
        raise SeveralError(errors)
