"""The last steps of `node add`: stores the swarm's address locally, and runs `swarmd doctor`."""

import contextlib
from collections.abc import Collection

import click

from swarmd.cli.commands.doctor import PROBLEM, told
from swarmd.cli.commands.hosts import remote
from swarmd.client import named_swarms, remembered
from swarmd.client.http import Client, Json
from swarmd.client.manager_choice import Record, format_record
from swarmd.errors import UnavailableError

#: How long the networks of a new node may take to come up.
SETTLING_S = 30.0
_DOCTOR = "/swarmd/doctor"
_HAS_PROBLEM = "the doctor finds a problem"


def examine(swarm: Client, node_ids: Collection[str], patience_s: float) -> int:
    """Print the report of `swarmd doctor`, and return 1 if it finds a problem, or else 0.

    First wait up to `patience_s` seconds for problems to clear, since new nodes need a moment.
    """
    with contextlib.suppress(UnavailableError):  # The report below names any problem that remains.
        remote.wait(
            lambda: _HAS_PROBLEM if _has_problem(swarm.get(_DOCTOR), node_ids) else "", patience_s
        )
    report = swarm.get(_DOCTOR)
    click.echo(told(report), nl=False)
    return int(_has_problem(report, node_ids))


def _has_problem(report: Json, node_ids: Collection[str]) -> bool:
    """Whether a probe failed or one of these nodes has a problem.  A crashing service is ignored."""
    return any(
        "Key" not in finding or finding["Key"].partition("/")[2] in node_ids
        for finding in report["Findings"]
        if finding["Severity"] == PROBLEM
    )


def remember(record: Record, name: str) -> str:
    """Let this machine's commands reach the swarm by this name.  Returns a sentence that says how."""
    host = record.host
    is_default = name == named_swarms.DEFAULT
    if is_default and remembered.has_own_daemon():
        return (
            f"Commands still go to this machine's swarmd. For that swarm, add -H {host}, or set "
            "SWARMD_HOST to it."
        )
    remembered.keep(named_swarms.record_name(name), format_record(record))
    if not is_default:
        return f"Commands with --swarm {name} go to {host}."
    return (
        f"Commands without -H or SWARMD_HOST go to {host} from now on, or to another manager "
        f"while that is down. To undo that, delete {remembered.file('swarm')}."
    )
