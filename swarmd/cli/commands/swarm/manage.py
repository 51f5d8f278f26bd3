"""`swarmd swarm`: make a swarm, join one, leave it, change its settings."""

from collections.abc import Sequence
from ipaddress import ip_network
from typing import Any

import click

from swarmd.cli.command import Parsed, Session, command, given_names, repeated, switch
from swarmd.cli.commands.doctor import say_worst
from swarmd.cli.commands.swarm.encryption import await_encryption
from swarmd.cli.commands.swarm.flags import availability, listen_address, merged_spec, swarm_flags
from swarmd.cli.commands.swarm.lock import show_unlock_key
from swarmd.cli.flags.parse import unsigned
from swarmd.client.http import ApiError, Client, path
from swarmd.client.polling import pause
from swarmd.defaults import API_PROBLEM, LISTEN_ADDRESS
from swarmd.errors import ErrorCode, InvalidArgumentError, SwarmError
from swarmd.lib.advice import Advice
from swarmd.lib.printable import one_line
from swarmd.model.node_steps import advise_readdressing
from swarmd.model.routing.routes import TRUSTED_PROXIES, networks
from swarmd.model.settings import BACKUP_SECRET, BACKUP_TO, ENCRYPT_DATA
lazy from swarmd.cli.commands.swarm.leave_plan import advise_manager, check_leave, plan_leave

#: How long to wait until the API listens.  A manager checks those settings once a second.
_API_BIND_WAIT_S = 1.3
#: The prefix length of fc00::/7, the widest private range.  No load balancer or CDN has a wider
#: network, so a wider entry in `--trusted-proxies` gets a warning.
_WIDEST_PRIVATE_PREFIX = 7
_REACH_ADVICE = (
    "Give the address of a manager that is up, and allow this host to reach it on 2377/tcp, "
    "7946/udp, 4789/udp and 51820/udp."
)
_COPY_ADVICE = "Copy the whole command that 'swarmd swarm join-token worker' prints on a manager."
_JOIN_ADVICE = {ErrorCode.INVALID_JOIN_TOKEN: _COPY_ADVICE, ErrorCode.UNREACHABLE: _REACH_ADVICE}
_LISTEN = ("--listen-addr",)
_ADDRESS_HELP = 'format: "<ip|interface>[:port]"'
_DATA_PATH_HELP = 'Address or interface to use for data path traffic (format: "<ip|interface>")'


@command("init")
@click.option(
    *_LISTEN,
    default=LISTEN_ADDRESS,
    show_default=True,
    help=f"Listen address ({_ADDRESS_HELP})",
)
@click.option("--advertise-addr", default="", help=f"Advertised address ({_ADDRESS_HELP})")
@click.option("--data-path-addr", default="", help=_DATA_PATH_HELP)
@click.option(
    "--data-path-port",
    type=Parsed("uint32", unsigned),
    default=0,
    help="Port number to use for data path traffic (1024 - 49151). If no value is set or is set "
    "to 0, the default port (4789) is used.",
)
@switch("--force-new-cluster", text="Force create a new cluster from current state")
@switch(
    "--autolock",
    default=None,
    text="Enable manager autolocking (requiring an unlock key to start a stopped manager)",
)
@click.option("--availability", help='Availability of the node ("active", "pause", "drain")')
@repeated("--default-addr-pool", text="Default address pool in CIDR format")
@click.option(
    "--default-addr-pool-mask-length",
    type=Parsed("uint32", unsigned),
    default=24,
    show_default=True,
    help="Default address pool subnet mask length",
)
@swarm_flags
def init(session: Session, args: list[str], /, **flags: Any) -> None:
    """Initialize a swarm."""
    del args
    session.pin_host()
    pools = [pool for text in flags["default_addr_pool"] for pool in text.split(",")]
    request = {
        "ListenAddr": listen_address(flags["listen_addr"]),
        "AdvertiseAddr": flags["advertise_addr"],
        "DataPathAddr": flags["data_path_addr"],
        "DataPathPort": flags["data_path_port"],
        "DefaultAddrPool": pools,
        "ForceNewCluster": flags["force_new_cluster"],
        "Spec": merged_spec({}, flags),
        "AutoLockManagers": bool(flags["autolock"]),
        "SubnetSize": flags["default_addr_pool_mask_length"],
        **availability(flags["availability"]),
    }
    try:
        node_id = session.client.post("/swarm/init", request)
    except ApiError as error:
        raise _with_advice(error) from error
    click.echo(f"Swarm initialized: current node ({node_id}) is now a manager.\n")
    _warn_of_trust(session.client, flags["trusted_proxies"])
    address = show_join_command(session.client, str(node_id), ("worker",))
    if address.startswith(("127.", "[::1]")):
        # Unlike leaving the swarm, the advised command keeps the state of a recovered swarm.
        is_bound = flags["force_new_cluster"] or request["ListenAddr"] != LISTEN_ADDRESS
        purpose = "give it an address that other hosts reach"
        step = advise_readdressing(purpose, is_bound=is_bound)
        click.echo(f"{Advice(f'Only this host reaches {address}', (step,))}.\n")
    click.echo(
        "To add a manager to this swarm, run 'swarmd swarm join-token manager' and follow the "
        "instructions."
    )
    if request["AutoLockManagers"]:
        show_unlock_key(session.client)
    say_worst(session)


@command("join", "HOST:PORT", count=(1, 1))
@click.option(
    *_LISTEN,
    default=LISTEN_ADDRESS,
    show_default=True,
    help=f"Listen address ({_ADDRESS_HELP})",
)
@click.option("--advertise-addr", default="", help=f"Advertised address ({_ADDRESS_HELP})")
@click.option("--data-path-addr", default="", help=_DATA_PATH_HELP)
@click.option("--token", default="", help="Token for entry into the swarm")
@click.option("--availability", help='Availability of the node ("active", "pause", "drain")')
def join(session: Session, args: list[str], **flags: str | None) -> None:
    """Join a swarm as a node and/or manager."""
    session.pin_host()
    request = {
        "JoinToken": flags["token"],
        "ListenAddr": listen_address(flags["listen_addr"] or ""),
        "AdvertiseAddr": flags["advertise_addr"],
        "DataPathAddr": flags["data_path_addr"],
        "RemoteAddrs": args,
        **availability(flags["availability"]),
    }
    try:
        session.client.post("/swarm/join", request)
    except ApiError as error:
        if advice := _JOIN_ADVICE.get(error.code):
            raise InvalidArgumentError(f"{error}\n{advice}") from error
        raise _with_advice(error) from error
    is_manager = session.client.fetch_swarm_info().get("ControlAvailable")
    click.echo(f"This node joined a swarm as a {'manager' if is_manager else 'worker'}.")
    say_worst(session)


@command("join-token", "(worker|manager)", count=(1, 1))
@switch("--rotate", text="Rotate join token")
@switch("-q", "--quiet", text="Only display token")
def join_token(session: Session, args: list[str], *, rotate: bool, quiet: bool) -> None:
    """Manage join tokens."""
    role = args[0]
    client = session.client
    if role not in ("worker", "manager"):
        raise InvalidArgumentError(f"unknown role {role}")
    if rotate:
        swarm = client.get("/swarm")
        query = {
            "version": str(swarm["Version"]["Index"]),
            f"rotate{role.capitalize()}Token": "true",
        }
        client.post("/swarm/update", swarm["Spec"], query)
        if not quiet:
            click.echo(f"Successfully rotated {role} join token.\n")
    if quiet:
        click.echo(client.get("/swarm")["JoinTokens"][role.capitalize()])
        return
    show_join_command(client, client.fetch_swarm_info()["NodeID"], (role,))


@command("leave")
@switch("-f", "--force", text="Force this node to leave the swarm, ignoring warnings")
@switch("--dry-run", text="Show what would change, without changing it")
@switch("--json", text="With --dry-run: print the plan as JSON")
def leave(session: Session, args: list[str], *, force: bool, dry_run: bool, json: bool) -> int:
    """Leave the swarm.

    A node with the data of a sticky slot refuses.  With --force, its mirrored slots move to other nodes
    first, and the data of the others stays on this host.
    """
    del args
    session.pin_host()
    if dry_run:
        return plan_leave(session.client, force=force, is_json=json)
    if json:
        raise InvalidArgumentError("--json requires --dry-run")
    if force:
        for move in check_leave(session.client, force=True).get("Moves", ()):
            click.echo(one_line(f"Moving {move} first."))
    try:
        answer = session.client.post("/swarm/leave", query={"force": "1"} if force else None)
    except ApiError as error:
        if error.code is ErrorCode.QUORUM_AT_RISK:  # Docker's text names only --force
            cause, steps = advise_manager(session.client)
            advice = Advice(f"{error.message}\n{cause}", steps)
            raise ApiError(error.status, str(advice), error.code, advice=advice) from error
        raise
    warnings = answer.get("Warnings", ()) if isinstance(answer, dict) else ()
    for warning in warnings:
        click.echo(one_line(f"WARNING: {warning}"), err=True)
    click.echo("Node left the swarm.")
    return 0


@command("update")
@switch("--autolock", default=None, text="Change manager autolocking setting (true|false)")
@swarm_flags
@click.pass_context
def update(ctx: click.Context, session: Session, args: list[str], /, **flags: Any) -> None:
    """Update the swarm."""
    del args
    if not given_names(ctx):
        click.echo(ctx.get_help())
        return
    client = session.client
    swarm = client.get("/swarm")
    spec = merged_spec(swarm["Spec"], flags)
    labels = spec.get("Labels") or {}
    if (flags["backup_to"] or flags["backup_secret"]) and labels.get(BACKUP_TO):
        repository = {"Location": labels[BACKUP_TO], "SecretName": labels.get(BACKUP_SECRET, "")}
        client.post("/swarmd/backups/repository", repository)
    client.post("/swarm/update", spec, {"version": str(swarm["Version"]["Index"])})
    awaits_encryption = "encrypt_data" in given_names(ctx) and labels.get(ENCRYPT_DATA) == "yes"
    if not awaits_encryption:
        click.echo("Swarm updated.")
    _warn_of_trust(client, flags["trusted_proxies"])
    if flags["api_listen"] and not client.host.startswith("https://"):
        pause(_API_BIND_WAIT_S)
        for warning in client.get("/info").get("Warnings") or ():
            if API_PROBLEM in warning:
                click.echo(one_line(warning), err=True)
    was_locking = (swarm["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers")
    if flags["autolock"] and not was_locking:
        show_unlock_key(client)
    # This comes last, so that a wait that fails keeps no unlock key from being shown.
    if awaits_encryption:
        await_encryption(client)
        click.echo("Swarm updated.")


def _warn_of_trust(client: Client, values: Sequence[str]) -> None:
    """Warn of entries of `--trusted-proxies` that are too wide, or that are a node's own address."""
    if not any(values):
        return
    node_addresses = {node["Status"].get("Addr") for node in client.list("/nodes")}
    for network in map(ip_network, networks(TRUSTED_PROXIES, ",".join(values))):
        if network.prefixlen < _WIDEST_PRIVATE_PREFIX:
            click.echo(
                f"WARNING: any client in {network} can forge its address, and so pass "
                "--route-allow and --route-rate: name only the networks of your proxies",
                err=True,
            )
        elif network.num_addresses == 1 and str(network[0]) in node_addresses:
            click.echo(
                f"WARNING: {network[0]} is a node's address, from which its tasks reach the other "
                "nodes. So only that node trusts it: let your proxy connect to its own node. "
                "Any program there can forge addresses, also a task in the host's network",
                err=True,
            )


def _with_advice(error: ApiError) -> SwarmError:
    if error.code is ErrorCode.ADDRESS_NEEDED:
        return InvalidArgumentError(f"{error} - specify one with --advertise-addr")
    return error


def show_join_command(client: Client, node_id: str, roles: Sequence[str]) -> str:
    """Print the command to join, and return its address, or "" if the node is no manager."""
    tokens = client.get("/swarm")["JoinTokens"]  # Outside a swarm, this fails with a clear message.
    node = client.get(path("nodes", node_id))
    address = (node.get("ManagerStatus") or {}).get("Addr")
    if address:
        for role in roles:
            token = tokens[role.capitalize()]
            click.echo(
                f"To add a {role} to this swarm, run the following command:\n\n"
                f"    swarmd swarm join --token {token} {address}\n"
            )
    return address or ""
