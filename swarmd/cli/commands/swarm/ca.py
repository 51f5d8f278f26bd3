"""`swarmd swarm ca`: prints the swarm's root certificate, or rotates it and waits for all nodes."""

import shlex
from collections.abc import Sequence
from typing import Any

import click

from swarmd.cli.command import Parsed, Session, command, given_names, switch
from swarmd.cli.commands.swarm.flags import ca_flags, merged_spec, pem_file
from swarmd.cli.format.tables import Json
from swarmd.client.http import ApiError, Client
from swarmd.client.polling import poll, retry
from swarmd.errors import InvalidArgumentError, PreconditionError, UnavailableError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.lib.printable import one_line
from swarmd.model.node_steps import advise_removing
lazy from swarmd.cli.format.progress import Line
lazy from swarmd.cli.wait import Display

_POLL_INTERVAL_S = 0.2
_RESTORE_LOST = ("swarmd", "volume", "restore", "--lost")
_ROTATION_FLAGS = ("ca_cert", "ca_key", "cert_expiry", "external_ca")


@command("ca")
@ca_flags
@switch(
    "--rotate",
    text="Rotate the swarm CA - if no certificate or key are provided, new ones will be generated",
)
@click.option(
    "--ca-cert",
    type=Parsed("pem-file", pem_file),
    help="Path to the PEM-formatted root CA certificate to use for the new cluster",
)
@click.option(
    "--ca-key",
    type=Parsed("pem-file", pem_file),
    help="Path to the PEM-formatted root CA key to use for the new cluster",
)
@switch(
    "-d",
    "--detach",
    text="Exit immediately instead of waiting for the root rotation to converge",
)
@switch("-q", "--quiet", text="Suppress progress output")
@click.pass_context
def ca(ctx: click.Context, session: Session, args: list[str], /, **flags: Any) -> None:
    """Display and rotate the root CA."""
    del args
    client = session.client
    swarm = client.get("/swarm")
    _check_flags(given_names(ctx), flags)
    if flags["rotate"]:
        start_rotation(client, swarm, flags)
        if flags["detach"]:
            return
        _wait(client, is_quiet=flags["quiet"])
        if flags["quiet"]:
            return
        swarm = retry(lambda: client.get("/swarm"))
    root = swarm.get("TLSInfo", {}).get("TrustRoot", "").strip()
    if not root:
        raise PreconditionError("No CA information available")
    click.echo(root)


def _check_flags(given: Sequence[str], flags: Any) -> None:
    if not flags["rotate"]:
        for name in _ROTATION_FLAGS:
            if name in given:
                flag = name.replace("_", "-")
                raise InvalidArgumentError(
                    f"`--{flag}` flag requires the `--rotate` flag to update the CA"
                )
        return
    if flags["external_ca"] and not flags["ca_cert"]:
        raise InvalidArgumentError(
            "rotating to an external CA requires the `--ca-cert` flag to specify the external "
            "CA's cert - to add an external CA with the current root CA certificate, use the "
            "`update` command instead"
        )
    if flags["ca_cert"] and not flags["external_ca"] and not flags["ca_key"]:
        raise InvalidArgumentError(
            "the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be "
            "provided as well"
        )


def start_rotation(client: Client, swarm: Json, flags: Any) -> None:
    """Start the rotation to the root in `flags`, or to a new one; `swarm` is from `GET /swarm`."""
    spec = rotated_spec(swarm["Spec"], flags)
    client.post("/swarm/update", spec, {"version": str(swarm["Version"]["Index"])})


def rotated_spec(spec: Json, flags: Any) -> Json:
    """Return the spec that requests a new root CA: the one in the flags, or a generated one."""
    certificate = flags.get("ca_cert") or ""
    key = flags.get("ca_key") or ""
    external = [{"CACert": certificate, **item} for item in flags.get("external_ca", ())]
    new_spec = merged_spec(spec, {**flags, "external_ca": external or None})
    config = {**(new_spec.get("CAConfig") or {}), "SigningCACert": certificate, "SigningCAKey": key}
    if not certificate and not key:
        config["ForceRotate"] = config.get("ForceRotate", 0) + 1
    return {**new_spec, "CAConfig": config}


def advise_removal(restore: str = "") -> str:
    """Return advice on removing the lost nodes that would block a rotation.

    `restore` is the command line that first restores those nodes' data.
    """
    removal = advise_removing("NODE", "each of them", is_manager=True)
    return _describe_removals(shlex.split(restore) or _RESTORE_LOST, [removal])


def _describe_removals(restore: Sequence[str], removals: Sequence[NextStep]) -> str:
    restoring = NextStep(
        "restore their data, if they are lost for good",
        tuple(restore),
        "it loses the later writes",
        loses_data=True,
    )
    return str(Advice("", (chain_steps(restoring, *removals),)))


def rotation_lines(swarm: Json, nodes: Sequence[Json]) -> tuple[tuple[Line, ...], bool]:
    """Return the progress lines of a root rotation, and whether it is done."""
    swarm_tls = swarm.get("TLSInfo", {})
    node_tls_infos = [node.get("Description", {}).get("TLSInfo") or {} for node in nodes]
    issuer_keys = ("CertIssuerPublicKey", "CertIssuerSubject")
    rotated_certificate_count = sum(
        all(info.get(key, "") == swarm_tls.get(key, "") for key in issuer_keys)
        for info in node_tls_infos
    )
    is_settled = rotated_certificate_count == len(nodes) and not swarm.get("RootRotationInProgress")
    rotated_root_count = sum(
        info.get("TrustRoot") == swarm_tls.get("TrustRoot") for info in node_tls_infos
    )
    shown_root_count = rotated_root_count if is_settled else 0
    lines: tuple[Line, ...] = (
        Line("  rotated TLS certificates", f"{rotated_certificate_count}/{len(nodes)} nodes"),
        Line("  rotated CA certificates", f"{shown_root_count}/{len(nodes)} nodes"),
    )
    down_nodes = [
        node
        for node, info in zip(nodes, node_tls_infos, strict=True)
        if node.get("Status", {}).get("State") == "down"
        and any(info.get(key, "") != swarm_tls.get(key, "") for key in issuer_keys)
    ]
    if down_nodes:
        lines = (*lines, Line("  waits for", _describe_wait(down_nodes)))
    return lines, is_settled and rotated_root_count == len(nodes)


def _describe_wait(nodes: Sequence[Json]) -> str:
    """Name the nodes that are down, and say how the rotation can end."""
    names = [str(node.get("Description", {}).get("Hostname") or node["ID"]) for node in nodes]
    removals = [
        advise_removing(node["ID"], name, is_manager=node["Spec"]["Role"] == "manager")
        for node, name in zip(nodes, names, strict=True)
    ]
    return f"{', '.join(names)} (down: start them). {_describe_removals(_RESTORE_LOST, removals)}"


def _describe_outages(client: Client, node_ids: set[str]) -> list[str]:
    """Describe the problems of these nodes, which include the age of their slots' backups."""
    try:
        problems = client.list("/swarmd/problems")
    except ApiError, UnavailableError:
        return []  # Docker has no such list, and the next poll reports any other cause
    return [
        one_line(f"{problem['Title']}: {problem['Cause']}")
        for problem in problems
        if problem["Kind"] == "node" and problem["NodeID"] in node_ids and problem["Cause"]
    ]


def _wait(client: Client, *, is_quiet: bool) -> None:
    display = Display(is_quiet=is_quiet)
    reported_ids = set[str]()
    try:
        for swarm, nodes in poll(
            lambda: (client.get("/swarm"), client.list("/nodes")),
            interval_s=_POLL_INTERVAL_S,
            advice="The rotation goes on without this command.",
        ):
            down_ids = {
                node["ID"] for node in nodes if node.get("Status", {}).get("State") == "down"
            }
            if down_ids - reported_ids:
                for text in _describe_outages(client, down_ids - reported_ids):
                    display.message(text)
            reported_ids = down_ids
            lines, is_done = rotation_lines(swarm, nodes)
            display.show(lines)
            if is_done:
                return
    except KeyboardInterrupt:
        display.message("Operation continuing in background.")
        raise
