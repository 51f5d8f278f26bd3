"""`swarmd status --all-swarms`: the problems of each swarm that this machine knows."""

from collections.abc import Iterator

import click

from swarmd.cli.advice import address_advice
from swarmd.cli.command import UsageError, given_names
from swarmd.cli.format.problems import format_headline
from swarmd.cli.format.tables import json_text
from swarmd.cli.swarm_choice import print_note
from swarmd.client import remembered
from swarmd.client.http import Client, Json
from swarmd.client.named_swarms import DEFAULT, list_names, open_host, read_record
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.printable import one_line

#: The timeout for each swarm.  It is longer than a manager needs to report that it has no quorum.
_TIMEOUT_S = 15.0
_MAX_INCIDENTS = 4


def show_all_swarms(*, is_whole: bool, is_json: bool) -> int:
    """Print each swarm's state.  Returns 1 if one is unknown, or has a critical problem."""
    if {"host", "swarm"}.intersection(given_names(click.get_current_context().find_root())):
        raise UsageError("--all-swarms asks every swarm: leave out --host and --swarm", 125)
    names = list_names(with_default=not _is_default_redundant())
    if not names:
        raise PreconditionError("this machine knows no swarm: see `swarmd remote add --help`")
    reports = []
    width = max(map(len, names))
    for name in names:  # one at a time, since ssh may ask the user
        address_advice(name)
        report = _fetch_report(name)
        reports.append(report)
        if not is_json:
            for number, line in enumerate(_describe(report, is_whole=is_whole)):
                label = name if number == 0 else ""
                click.echo(f"{label:<{width}}  {one_line(line)}")
    if is_json:
        click.echo(json_text(reports, indent=4))
    return int(any(map(_is_failing, reports)))


def _is_default_redundant() -> bool:
    """Whether to skip the default swarm: it is also stored under a name, or cannot be asked.

    It cannot be asked if this machine's daemon is a worker, or in no swarm.
    """
    try:
        default = read_record(DEFAULT)
        if remembered.has_own_daemon():
            swarm = Client(default["Host"], _TIMEOUT_S).fetch_swarm_info()
            managers = [manager["NodeID"] for manager in swarm.get("RemoteManagers") or ()]
            is_worker = bool(managers) and swarm["NodeID"] not in managers
            if is_worker or swarm["LocalNodeState"] == "inactive":
                return True
        key = "ClusterID" if "ClusterID" in default else "Host"
        return any(read_record(name).get(key) == default[key] for name in list_names())
    except SwarmError, OSError:  # the report of that swarm gives the cause
        return False


def _fetch_report(name: str) -> Json:
    try:
        problems = Client(open_host(name, print_note), _TIMEOUT_S).list("/swarmd/problems")
    except (SwarmError, OSError, ValueError) as error:
        return {"Swarm": name, "Error": str(error)}
    return {"Swarm": name, "Problems": problems}


def _is_failing(report: Json) -> bool:
    return "Error" in report or any(
        problem["Severity"] == "critical" for problem in report["Problems"]
    )


def _describe(report: Json, *, is_whole: bool) -> Iterator[str]:
    if "Error" in report:
        yield from f"UNKNOWN   {report['Error']}".splitlines()
        return
    incidents = [problem for problem in report["Problems"] if not problem["Follows"]]
    shown = incidents if is_whole else incidents[:_MAX_INCIDENTS]
    yield from (
        f"{problem['Severity'].upper():<8}  {format_headline(problem)}" for problem in shown
    )
    if omitted := len(incidents) - len(shown):
        yield f"and {omitted} more"
    yield "next: swarmd status" if incidents else "Nothing is wrong."
