"""`swarmd notify`: manages the receivers that are notified of problems."""

import sys
from typing import Any
from urllib.parse import quote

import click

from swarmd.cli.command import Parsed, Session, command, repeated, switch
from swarmd.cli.flags import parse
from swarmd.cli.format.tables import Json, human_duration, json_text, parse_time, table, utc_now
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import duration_text

_RECEIVERS = "/swarmd/receivers"
_DURATION = Parsed("duration", parse.positive_duration)


@command("add", "NAME ADDRESS", count=(2, 2))
@click.option(
    "--severity",
    type=click.Choice(("warning", "critical")),
    default="warning",
    help='Minimum severity to send ("warning", "critical")',
)
@repeated("--stack", text="Send only this stack's problems")
@click.option("--log-lines", type=int, default=0, help="Add a failed task's last log lines")
@click.option("--prefix", default="swarmd", help='Begin each title with this (default "swarmd")')
@click.option(
    "--heartbeat", type=_DURATION, help="Send a heartbeat at this interval, instead of problems"
)
def add(session: Session, args: list[str], /, **flags: Any) -> None:
    """Add a receiver of notifications, or change the one with this name.

    ADDRESS is a URL of Apprise, such as ntfys://ntfy.example.com/ops or
    mailtos://user:password@example.com, or a webhook's https:// address.  "-" reads it from stdin.
    """
    name, address = args
    body = {
        "Name": name,
        "Address": _read_address() if address == "-" else address,
        "Severity": flags["severity"],
        "Stacks": list(flags["stack"]),
        "LogLines": flags["log_lines"],
        "Prefix": flags["prefix"],
        "Heartbeat": flags["heartbeat"] or 0,
    }
    answer = session.client.post(_RECEIVERS, body)
    assert isinstance(answer, dict)
    click.echo(
        f"{name} gets its messages by {answer['Service']}. Try it: swarmd notify test {name}"
    )


def _read_address() -> str:
    if sys.stdin.isatty():
        return str(click.prompt("Address", hide_input=True, err=True)).strip()
    try:
        return sys.stdin.buffer.read().decode("utf-8-sig").strip()
    except UnicodeDecodeError:
        raise InvalidArgumentError(
            "the address on stdin is not UTF-8 text: save its file as UTF-8"
        ) from None


@command("test", "NAME", count=(1, 1))
def test(session: Session, args: list[str]) -> None:
    """Have the leader send a message to a receiver now."""
    session.client.call("POST", f"{_RECEIVERS}/{quote(args[0], safe='')}/test").read()
    click.echo(f"{args[0]} has accepted the message.")


@command("rm", "NAME", count=(1, 1))
def rm(session: Session, args: list[str]) -> None:
    """Remove a receiver."""
    session.client.call("DELETE", f"{_RECEIVERS}/{quote(args[0], safe='')}").read()
    click.echo(args[0])


@command("mute", "[NAME...]", count=(0, None))
@click.option(
    "--for", "duration", type=_DURATION, default="1h", help='Length of the mute (default "1h")'
)
def mute(session: Session, args: list[str], *, duration: int) -> None:
    """Hold back the messages of some receivers, by default of all.

    Afterwards they are told of what is still wrong.  Heartbeats go on.
    """
    click.echo(f"Muted for {duration_text(duration)}: {_set_mute(session, args, duration)}")


@command("unmute", "[NAME...]", count=(0, None))
def unmute(session: Session, args: list[str]) -> None:
    """End a mute early."""
    click.echo(f"Not muted: {_set_mute(session, args, 0)}")


def _set_mute(session: Session, names: list[str], duration: int) -> str:
    """Mute the receivers for `duration`, or unmute them with 0, and return their names."""
    answer = session.client.post(f"{_RECEIVERS}/mute", {"Names": names, "Duration": duration})
    assert isinstance(answer, dict)
    if not answer["Names"]:
        raise InvalidArgumentError("no receiver gets problems: add one with `swarmd notify add`")
    return ", ".join(answer["Names"])


@command("ls")
@switch("--json", text="Print as JSON")
def ls(session: Session, _args: list[str], *, json: bool) -> None:
    """List the receivers, without their addresses."""
    receivers = session.client.list(_RECEIVERS)
    rows = [
        (
            receiver["Name"],
            receiver["Service"],
            _describe_subscription(receiver),
            _describe_state(receiver),
        )
        for receiver in receivers
    ]
    heading = ("NAME", "SERVICE", "GETS", "STATE")
    click.echo(json_text(receivers, indent=4) if json else table([heading, *rows]).rstrip("\n"))


def _describe_subscription(receiver: Json) -> str:
    if receiver["Heartbeat"]:
        return f"a heartbeat every {duration_text(receiver['Heartbeat'])}"
    text = "critical problems" if receiver["Severity"] == "critical" else "all problems"
    text += f" of {', '.join(receiver['Stacks'])}" if receiver["Stacks"] else ""
    return text + (f", with {receiver['LogLines']} log lines" if receiver["LogLines"] else "")


def _describe_state(receiver: Json) -> str:
    until = receiver["MutedUntil"]
    waiting = receiver["Waiting"]
    parts = (
        until and f"muted for {human_duration(parse_time(until) - utc_now()).lower()}",
        waiting and f"{waiting} to send",
        receiver["Problem"] and f"failing: {receiver['Problem']}",
    )
    return "; ".join(filter(None, parts)) or "ok"
