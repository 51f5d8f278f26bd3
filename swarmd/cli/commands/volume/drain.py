"""`swarmd node drain`, and the waits for the moves that the leader makes off a drained node."""

from collections.abc import Collection, Mapping

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.volume.operations import carry_out, describe_plan, report_outcomes
from swarmd.cli.format.tables import Json
from swarmd.client.http import Client, path
from swarmd.client.nodes import update_node
from swarmd.client.operations import OPERATIONS
from swarmd.client.polling import poll, retry
from swarmd.errors import PreconditionError
from swarmd.lib.printable import in_values, one_line
lazy from swarmd.cli.format.progress import Line
lazy from swarmd.cli.wait import Display

_HAND_OVER_TIMEOUT_S = 60.0
_MOVES_GO_ON = "The moves go on in the background: see `swarmd volume ps`"


@command("drain", "NODE", count=(1, 1))
@switch("--move-data", text="Refuse if some of the node's data has nowhere to go")
@switch("--dry-run", text="Show what would happen, without doing it")
def drain(session: Session, args: list[str], *, move_data: bool, dry_run: bool) -> None:
    """Move all tasks off a node, with their data, and give it no new ones.

    The command waits until the data has moved, and until the node has handed over the floating
    address.  The drain goes on if the command ends before.
    """
    client = session.client
    node = client.get(path("nodes", args[0]))
    node_id = node["ID"]
    moves, staying = forecast_drain(client, node_id)
    if staying and move_data:
        # This says why a slot cannot move.  It also moves what managers of 0.6 would leave.
        requests = [{"Action": "move", "Slot": slot} for slot in staying]
        carry_out(client, requests, dry_run=dry_run, detach=False)
    else:
        warn_of_staying(staying, args[0])
    if dry_run:
        for move in moves.values():
            click.echo(one_line(describe_plan(move)))
        click.echo(f"Node {args[0]} would be drained.")
        return
    retry(lambda: update_node(client, node_id, lambda now: now["Spec"] | {"Availability": "drain"}))
    try:
        follow_moves(client, node_id, moves)
    except KeyboardInterrupt:
        click.echo(f"{_MOVES_GO_ON}. To wait for them, run this again.")
        raise
    _wait_for_hand_over(client, node.get("Description", {}).get("Hostname", ""))
    click.echo(f"Node {args[0]} is drained.")


def forecast_drain(client: Client, node_id: str) -> tuple[dict[str, Json], list[str]]:
    """Print the warnings of a drain.  Returns its moves by slot, and the slots that would stay."""
    forecast = retry(lambda: client.get("/swarmd/whatif", {"drain": node_id}))
    for warning in forecast.get("Warnings") or ():
        click.echo(one_line(f"WARNING: {warning}"), err=True)
    slots = _list_slots(retry(lambda: client.get(OPERATIONS)), node_id)
    moves = {
        move["Slot"]: move
        for move in forecast.get("DataMoves", ())
        if move["Slot"] in slots and move["Phase"] == "done"
    }
    return moves, sorted(slots.keys() - moves.keys())


def warn_of_staying(slots: Collection[str], name: str) -> None:
    """Warn of the slots whose data stays on a drained node, if there are any."""
    if slots:
        warning = (
            f"WARNING: {name} keeps the data of {', '.join(slots)}. The services that use it stop, "
            "and wait for this node: see `swarmd status`"
        )
        click.echo(one_line(warning), err=True)


def _list_slots(listing: Json, node_id: str) -> dict[str, Json]:
    return {home["Slot"]: home for home in listing["Homes"] if home["NodeID"] == node_id}


def _list_moves(listing: Json, slots: Collection[str]) -> dict[str, Json]:
    return {
        operation["Slot"]: in_values(operation)
        for operation in listing["Operations"]
        if operation["Action"] == "move" and operation["Slot"] in slots
    }


def _is_open(move: Json) -> bool:
    return move["Phase"] not in ("done", "failed")


def follow_moves(client: Client, node_id: str, slots: Collection[str]) -> None:
    """Wait until these slots have left a drained node, and run again.  Raises SwarmError."""
    if not slots:
        return
    display = Display(is_quiet=False)
    for listing, node in poll(
        lambda: (client.get(OPERATIONS), client.get(path("nodes", node_id))),
        interval_s=0.25,
        advice=_MOVES_GO_ON,
    ):
        moves = _list_moves(listing, slots)
        homes = _list_slots(listing, node_id)
        failures = {
            slot
            for slot, move in moves.items()
            if move["Phase"] == "failed" and move.get("IsForDrain")
        }
        shown = (move for slot, move in moves.items() if _is_open(move) or slot not in homes)
        display.show([Line(one_line(move["Title"]), one_line(move["Text"])) for move in shown])
        if not (remaining := {slot for slot in slots if slot in homes} - failures):
            ended = (move for slot, move in moves.items() if slot in failures or slot not in homes)
            report_outcomes(client, list(ended))
            return
        _check_draining(node, sorted(remaining))


def _check_draining(node: Json, slots: Collection[str]) -> None:
    names = ", ".join(slots)
    if node["Spec"]["Availability"] != "drain":
        raise PreconditionError(f"the node is no longer drained, so it keeps the data of {names}")
    if node["Status"]["State"] == "down":
        raise PreconditionError(
            f"the node went down with the data of {names}: start it, and the drain goes on"
        )


def cancel_moves(client: Client, node_id: str, slots: Collection[str]) -> str:
    """Cancel the moves of these slots off a drained node.  Returns what is still to do, or ""."""
    listing = client.get(OPERATIONS)
    moves: Mapping[str, Json] = _list_moves(listing, slots)
    unqueued = []
    for slot in sorted(_list_slots(listing, node_id).keys() & slots):
        move = moves.get(slot)
        if move and (_is_open(move) or move.get("IsRetried")):
            client.delete(f"{OPERATIONS}/{move['ID']}")
        elif not (move and move["Phase"] == "failed" and move.get("IsForDrain")):
            unqueued.append(slot)
    if unqueued:
        return f"the leader has not begun to drain {', '.join(unqueued)}: see `swarmd status`"
    return ""


def _wait_for_hand_over(client: Client, name: str) -> None:
    """Wait until the floating address and its connections have left a drained node, if they can."""
    # No service has this name, so the nodes are asked only if there is a floating address.
    no_routes = {"service": "-"}
    advice = (
        "The node gets no tasks, but may still hold the floating address: see `swarmd route ls`"
    )
    for floating in poll(
        lambda: client.get("/swarmd/routes", no_routes).get("Floating", {}),
        interval_s=1.0,
        timeout_s=_HAND_OVER_TIMEOUT_S,
        advice=advice,
    ):
        if name not in floating.get("Leaving", ()):
            break
    else:
        raise PreconditionError(
            f"the hand-over took over {_HAND_OVER_TIMEOUT_S:g} seconds. {advice}"
        )
    if name in floating.get("Holders", ()):
        warning = (
            f"WARNING: {name} keeps the floating address, because no other node has taken it: "
            "see `swarmd node ls` and `swarmd status` before you stop its host"
        )
        click.echo(one_line(warning), err=True)
