"""`swarmd doctor`: diagnoses this host or the whole swarm, and suggests fixes."""

import json
import os
import sys
from typing import Any
lazy import asyncio

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.node_logs import is_away
from swarmd.cli.format.tables import Json
from swarmd.client.http import ApiError, Client
from swarmd.defaults import ENGINE_HOST
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError, UnavailableError
from swarmd.lib.printable import one_line
lazy from swarmd.api.extensions import doctor_report
lazy from swarmd.cli.bundle.gather import write_bundle
lazy from swarmd.config import DaemonConfig
lazy from swarmd.health.doctor.checks import examine_this_host

PROBLEM = "problem"
_TIMEOUT_S = 5.0


@command("doctor")
@switch("--local", text="Check only this node")
@switch("--json", text="Print what was found as JSON")
@click.option("--bundle", help="Write this archive for a bug report, without secrets")
@click.option(
    "--engine",
    default=ENGINE_HOST,
    show_default=True,
    help="Docker Engine to check if the swarmd daemon is not running",
)
def doctor(session: Session, args: list[str], /, **flags: Any) -> int:
    """Diagnose problems of this host and the swarm.

    On a manager it prints the problems of `swarmd status`, and probes all nodes and the network
    between them.  Anywhere else it checks this host, even without a daemon.  It changes nothing.
    The exit status is 1 if that of `status` is, or if a probe finds a problem.  Warnings give 0.

    With --bundle it writes a .tar.gz with the findings, the swarm's objects and each node's log.
    The exit status is then 0 if the file was written.
    """
    del args
    if flags["bundle"] is not None:
        return _write_bundle(session.client, flags)
    report = _examine(session.client, flags)
    if flags["json"]:
        click.echo(json.dumps(report, indent=4, ensure_ascii=False))
    else:
        click.echo(told(report), nl=False)
        # `IsWhole` says that the report covers the whole swarm, and not only this node.
        if report.get("InLine") and not report.get("IsWhole"):
            click.echo("The swarm's services were not checked: run `swarmd status` on a manager.")
    return int(any(finding["Severity"] == PROBLEM for finding in report["Findings"]))


def _examine(client: Client, flags: Json) -> Json:
    try:
        return client.get("/swarmd/doctor", {"local": "1"} if flags["local"] else None)
    except (UnavailableError, ApiError) as error:
        # If the daemon cannot start, its systemd socket answers with the reason.  That answer is
        # enough for `doctor`, but `--bundle` also needs the checks of the host.
        if isinstance(error, ApiError) and not (flags["bundle"] and is_away(client, error)):
            raise
        if not client.host.startswith("unix://") or _is_swarmd(flags["engine"]):
            # The address is wrong, and a check of this host would blame the swarmd that runs here.
            raise
        if sys.platform != "linux":
            raise  # this machine is only a client, so there is no host to check
        if os.geteuid():  # Without root, the engine and the kernel would seem to be broken.
            raise PreconditionError("only root can check this host: sudo swarmd doctor") from error
        return _examine_this_host(flags["engine"], str(error))


def _write_bundle(client: Client, flags: Json) -> int:
    if flags["json"] or flags["local"]:
        raise InvalidArgumentError("--bundle writes all that it can get: omit --json and --local")
    missing = write_bundle(client, flags["bundle"], lambda: _examine(client, flags))
    for what, why in missing.items():
        click.echo(one_line(f"WARNING: it lacks {what}: {why}"), err=True)
    click.echo(
        f"Wrote {one_line(flags['bundle'])}. It has no secrets, but it has names and IP addresses: "
        "read its README.txt before you send it."
    )
    return 0


def told(report: Json) -> str:
    """Format the report as text: each problem, with its fix below it."""
    lines = []
    if not report["Findings"]:
        lines.append(f"{', '.join(report['Nodes'])}: nothing is wrong.")
    for finding in report["Findings"]:
        prefix = f"{finding['Node']}: " if finding["Node"] else ""
        lines.append(f"{finding['Severity'].upper():8} {prefix}{finding['Text']}")
        if finding["Remedy"]:
            lines.append(f"{'':8} try: {finding['Remedy']}")
    # `InLine` lists the nodes whose network setup is up to date.
    if up_to_date_nodes := report.get("InLine"):
        lines.append(
            f"{', '.join(up_to_date_nodes)}: swarmd's networks, DNS records and port rules are up to date."
        )
    # Parts of the text come from other hosts, so control characters are escaped.
    return "".join(f"{one_line(line)}\n" for line in lines)


def say_worst(session: Session) -> None:
    """Print this node's problems, but no warnings, to standard error after `init` and `join`."""
    try:
        report = session.client.get("/swarmd/doctor", {"local": "1"})
    except SwarmError:  # Docker has no doctor, and the command has succeeded
        return
    report["Findings"] = [
        finding for finding in report["Findings"] if finding["Severity"] == PROBLEM
    ]
    if report["Findings"]:
        report["InLine"] = []
        click.echo("\n" + told(report), err=True, nl=False)


def _is_swarmd(engine: str) -> bool:
    """Whether swarmd answers on the engine's socket, as after `swarmd front on`."""
    try:
        return Client(f"unix://{engine.removeprefix('unix://')}", _TIMEOUT_S).is_swarmd()
    except SwarmError, OSError:
        return False


def _examine_this_host(engine: str, reason: str) -> Json:
    """Run the daemon's checks of this host in this process, because no daemon answers."""
    path = engine.removeprefix("unix://")
    state_dir = DaemonConfig().state_dir
    examination = asyncio.run(examine_this_host(path, state_dir))
    # The round trip through JSON gives the report the types of an answer from the API.
    host_report: Json = json.loads(json.dumps(doctor_report.report([examination])))
    no_daemon = {"Node": "", "Severity": "warning", "Text": f"{reason.partition('. ')[0]}."}
    host_report["Findings"].append({**no_daemon, "Remedy": "systemctl enable --now swarmd"})
    return host_report
