"""`swarmd node add`: turns hosts into nodes of a swarm, over ssh.

Each step first checks whether it is already done, so the command can run again after any
interruption.  The join token travels only in the bodies of API requests, inside ssh.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Any

import click

from swarmd.cli.command import Parsed, Session, command, repeated, switch
from swarmd.cli.commands.hosts import packages
from swarmd.client.http import ApiError, Client, Json, SwarmHost, resolve_host
from swarmd.defaults import API_HOST, LISTEN_ADDRESS
from swarmd.errors import InvalidArgumentError, PreconditionError
lazy from swarmd.cli.commands.hosts import finishing, joining, remote, tunnels, turns
lazy from swarmd.cli.commands.hosts._first_address import choose_first_address
lazy from swarmd.cli.commands.hosts.facts import Facts, Package, package_for
lazy from swarmd.cli.commands.hosts.tunnel_ends import End
lazy from swarmd.cli.commands.swarm_mode.take_over import take_over
lazy from swarmd.cli.flags.settings import setting_labels
lazy from swarmd.client import named_swarms, remembered, ssh
lazy from swarmd.client.manager_choice import Record
lazy from swarmd.client.nodes import update_node
lazy from swarmd.lib.advice import Advice, NextStep
lazy from swarmd.lib.printable import one_line
lazy from swarmd.model.networking.encryption import WAY_OUT
lazy from swarmd.model.node_steps import advise_promoting
lazy from swarmd.model.routing.routes import PROXY
lazy from swarmd.model.settings import ENCRYPT_DATA, WITNESS, read_encryption

_TIMEOUT_S = 120.0


def _parse_subnet(text: str) -> IPv4Network | IPv6Network:
    try:
        return ip_network(text, strict=False)
    except ValueError as error:
        raise InvalidArgumentError("write a subnet, such as 10.0.0.0/24") from error


@command("add", "[USER@]HOST[:PORT]...", count=(1, None))
@repeated("--package", text=packages.HELP, metavar="FILE")
@switch("--install-engine", text="Install the distribution's docker.io where there is no engine")
@click.option(
    "--subnet", type=Parsed("subnet", _parse_subnet), help="Join by addresses in this subnet"
)
@click.option(
    "--managers",
    type=click.IntRange(1),
    help="Number of managers that the swarm should have (default 3, or 1 with fewer hosts)",
)
@click.option("--new-swarm", metavar="NAME", help="Form a further swarm, and give it this name")
@switch(
    "--encrypt-data",
    default=None,
    text="For a new swarm: encrypt the traffic between all nodes, or with =false between none",
)
@switch("--witness", text="Make managers of the hosts that only vote, and run no task")
@switch("--take-over", text="Move the Docker swarm of these hosts to swarmd, with all that it has")
@switch("-y", "--yes", text="With --take-over: do not ask")
@switch("--dry-run", text="Check the hosts, without changing them")
def add(session: Session, args: list[str], /, **flags: Any) -> int:
    """Install swarmd on hosts by ssh, and form a swarm of them or join them to this one.

    All hosts are checked before anything changes.  After an interruption, run it again.
    """
    names = list(dict.fromkeys(arg.removeprefix("ssh://") for arg in args))
    swarm_labels = setting_labels("swarm", {"encrypt_data": flags["encrypt_data"]})
    if flags.get("take_over"):
        return take_over(session, names, flags, swarm_labels)
    manager = _find_current_manager(session, flags.get("new_swarm"))
    hosts, new_packages = _check_hosts(names, manager, flags)
    member_ids = _list_member_ids(manager, hosts)
    new_hosts = [host for host in hosts if host.node_id not in member_ids]
    founder = next((host for host in hosts if host.members), hosts[0])
    swarm = manager or Client(remote.url(founder.name))
    nodes = swarm.list("/nodes") if member_ids else []
    if member_ids:
        _check_setting(swarm, swarm_labels)
    is_witness = flags.get("witness", False)
    if is_witness:
        _announce_witnesses(nodes, hosts, len(new_hosts), flags["managers"])
    addresses = _choose_addresses(hosts, new_hosts, nodes, flags["subnet"])
    new_ends = [
        End(host.name, addresses[host.name], gets_tools=bool(host.architecture))
        for host in new_hosts
    ]
    logins = {host.node_id: host.name for host in hosts}
    members = list(tunnels.list_members(nodes, logins, gets_tools=False))
    _check_tunnels(new_ends, members, swarm if member_ids else None, swarm_labels)
    manager_host = resolve_host(swarm.host)
    for host in hosts:
        join_text = (
            "forms a new swarm" if host == founder and not member_ids else f"joins {manager_host}"
        )
        plan_text = (
            f"{join_text}, at {addresses[host.name]}"
            if host in new_hosts
            else "is in the swarm already"
        )
        remote.say(f"{host.name}: {plan_text}")
        if warning := joining.describe_old_engine(host):
            remote.say(warning)
    if flags["dry_run"]:
        click.echo(remote.UNCHANGED)
        return 0
    with packages.copied(new_packages) as install:
        remote.run_on_each(lambda host: _prepare(host, install), hosts)
    for host in hosts:
        _await_daemon(host)  # One at a time, because this is a new login, and ssh may prompt.
    for host in new_hosts:
        swarm_to_join = None if host == founder and not member_ids else swarm
        _form_or_join(
            host.name, addresses[host.name], swarm_to_join, swarm_labels, is_witness=is_witness
        )
    names_by_node_id = {
        Client(remote.url(name)).fetch_swarm_info()["NodeID"]: name for name in names
    }
    remembered.keep("logins", remembered.read("logins") | names_by_node_id)
    _settle(swarm, names_by_node_id, flags["managers"], is_witness=is_witness)
    if manager is None or _has_lost_first_host(swarm):
        _remember(swarm, flags.get("new_swarm") or session.swarm or named_swarms.DEFAULT)
    return finishing.examine(swarm, names_by_node_id, finishing.SETTLING_S if new_hosts else 0)


def _check_setting(swarm: Client, swarm_labels: Mapping[str, str]) -> None:
    """Raise PreconditionError if `--encrypt-data` would change a swarm that exists."""
    if swarm_labels and read_encryption(swarm_labels) is not tunnels.fetch_encryption(swarm):
        host = resolve_host(swarm.host)
        if swarm_labels[ENCRYPT_DATA] == "yes":
            update = ("swarmd", "-H", host, "swarm", "update", "--encrypt-data")
        else:
            update = ("swarmd", "-H", host, "swarm", "update", "--encrypt-data=false")
        raise PreconditionError(f"the swarm exists already, without {update[-1]}").with_steps(
            NextStep("keep its setting, leave that flag out"),
            NextStep("change it for all nodes", update, then=(NextStep("run this command again"),)),
        )


def _check_tunnels(
    new_ends: Sequence[End],
    members: Sequence[End],
    swarm: Client | None,
    swarm_labels: Mapping[str, str],
) -> None:
    """Refuse hosts that would have to encrypt, and cannot.  `swarm` is None if they form one."""
    if not new_ends:
        return
    encryption = tunnels.fetch_encryption(swarm) if swarm else read_encryption(swarm_labels)
    if pairs := tunnels.find_pairs(new_ends, members, encryption):
        services = swarm.list("/services") if swarm else []
        remote.refuse(tunnels.check(pairs, services, WAY_OUT if swarm else tunnels.WAY_OUT_BY_FLAG))


def _announce_witnesses(
    nodes: Sequence[Json], hosts: Sequence[Facts], new_host_count: int, wanted_managers: int | None
) -> None:
    """Say which other nodes become managers along with the new witnesses.

    A witness is a manager that only votes, and runs no task.  Raises PreconditionError.
    """
    witness_ids = [host.node_id for host in hosts]
    if all(node["ID"] in witness_ids for node in nodes):
        raise PreconditionError(
            "a witness needs a swarm: add its other hosts first, without --witness"
        )
    promoted = joining.promoted_with_witnesses(nodes, witness_ids, new_host_count, wanted_managers)
    for node in nodes:
        if node["ID"] in promoted and node["ID"] not in witness_ids:
            remote.say(f"{_get_hostname(node)}: becomes a manager too")
    remote.say("A witness holds all the swarm's secrets, as every manager does.")


def _get_hostname(node: Json) -> str:
    return one_line(node.get("Description", {}).get("Hostname") or node["ID"])


def _find_current_manager(session: Session, new_swarm: str | None = None) -> Client | None:
    """Return the manager that commands go to, or None if there is none or with `--new-swarm`."""
    if new_swarm is not None:
        named_swarms.check_unused(new_swarm)
        return None
    if session.host == API_HOST and not remembered.has_own_daemon():
        return None
    info = session.client.fetch_swarm_info()
    if info["LocalNodeState"] == "inactive":
        return None
    if not info.get("ControlAvailable"):
        raise PreconditionError(f"{session.host} is no working manager: name one with --host")
    return session.client


def _list_member_ids(manager: Client | None, hosts: Sequence[Facts]) -> Sequence[str]:
    if manager is not None:
        return [node["ID"] for node in manager.list("/nodes")]
    return next((host.members for host in hosts if host.members), ())


def _check_hosts(
    names: Sequence[str], manager: Client | None, flags: Json
) -> tuple[list[Facts], dict[str, Package]]:
    """Survey and check the hosts, and return them with the package for each that needs one.

    Only `--package` replaces a swarmd that a host already has.  Raises SeveralError.
    """
    hosts, problems = remote.survey_all(names)
    available_packages = packages.choose(flags["package"])
    member_ids = _list_member_ids(manager, hosts)
    names_by_boot = dict[str, str]()
    new_packages = {}
    for host in hosts:
        offered = available_packages if flags["package"] or host.lacks_swarmd else []
        package = package_for(host, offered)
        if package and package.version != host.version and host.node_id not in member_ids:
            new_packages[host.name] = package
        if (other := names_by_boot.setdefault(host.boot, host.name)) != host.name:
            problems.append(f"{other} and {host.name} are the same host: name it once.")
        problems.append(remote.forwarding_trouble(host.name))
        problems.append(
            joining.refusal(
                host,
                member_ids,
                offered,
                installs_engine=flags["install_engine"],
                how_to_get=packages.explain_missing(host),
            )
        )
    remote.refuse(problems)
    return hosts, new_packages


def _manager_addresses(nodes: Sequence[Json]) -> list[str]:
    return [
        node["ManagerStatus"]["Addr"]
        for node in nodes
        if node.get("ManagerStatus") and turns.is_well(node)
    ]


def _choose_addresses(
    hosts: Sequence[Facts],
    new_hosts: Sequence[Facts],
    nodes: Sequence[Json],
    subnet: IPv4Network | IPv6Network | None,
) -> dict[str, str]:
    """Return the IP address that each new host advertises, by host name, after testing it."""
    manager_ips = [address.rpartition(":")[0].strip("[]") for address in _manager_addresses(nodes)]
    hosts_with_ssh_address = [
        replace(host, ssh_address=ssh.find_address(remote.url(host.name))) for host in hosts
    ]
    ranked_addresses = joining.candidates(hosts_with_ssh_address, manager_ips, subnet)
    offered_addresses = {host.name: ranked_addresses[host.name] for host in new_hosts}
    first_host = hosts[0]
    if len(hosts) == 1 and not nodes and subnet is None and offered_addresses[first_host.name]:
        return {
            first_host.name: choose_first_address(first_host, offered_addresses[first_host.name])
        }
    reachable_addresses = {}
    for host in hosts:
        targets = [
            address
            for name, candidates in offered_addresses.items()
            if name != host.name
            for address in candidates
        ]
        reachable_addresses[host.name] = remote.reached(
            host.name, targets + (manager_ips if host in new_hosts else [])
        )
    return joining.addresses(
        offered_addresses, reachable_addresses, manager_ips, has_one_node=len(nodes) == 1
    )


def _prepare(host: Facts, install_package: Callable[[str], None]) -> None:
    if not host.engine:
        remote.install_engine(host.name)
    remote.install_optional(host.name)
    install_package(host.name)
    remote.start(host.name)


def _await_daemon(host: Facts) -> None:
    client = Client(remote.url(host.name))
    no_answer_text = f"swarmd does not answer on {host.name}: see `journalctl -u swarmd` there"
    remote.wait(lambda: "" if client.get("/info") else no_answer_text, _TIMEOUT_S)


def _form_or_join(
    name: str,
    address: str,
    swarm: Client | None,
    swarm_labels: Mapping[str, str],
    *,
    is_witness: bool = False,
) -> None:
    """Form a swarm with `swarm_labels` if `swarm` is None, or else join it.

    The host joins as a worker, so that a failure halfway does not cost the quorum.
    """
    client = Client(remote.url(name))
    listen = LISTEN_ADDRESS.replace("0.0.0.0", "[::]") if ":" in address else LISTEN_ADDRESS  # noqa: S104
    request: Json = {"ListenAddr": listen, "AdvertiseAddr": address}
    if is_witness:
        request["Availability"] = "drain"
    try:
        if swarm is None:
            client.post("/swarm/init", request | {"Spec": {"Labels": swarm_labels}})
        else:
            token = swarm.get("/swarm")["JoinTokens"]["Worker"]
            managers = _manager_addresses(swarm.list("/nodes"))
            client.post("/swarm/join", request | {"JoinToken": token, "RemoteAddrs": managers})
    except ApiError as error:
        raise PreconditionError(
            f"{name} is not in the swarm: {error.message}\nSee `swarmd -H {client.host} doctor`, "
            "then run this command again."
        ) from error
    remote.say(f"{name}: is in the swarm")


def _settle(
    swarm: Client,
    names_by_node_id: Mapping[str, str],
    wanted_managers: int | None,
    *,
    is_witness: bool = False,
) -> None:
    """Wait until the nodes are ready, then promote the chosen nodes to managers, one at a time."""
    manager_host = resolve_host(swarm.host)
    names = dict(names_by_node_id)

    def trouble() -> str:
        ready_ids = {node["ID"] for node in swarm.list("/nodes") if turns.is_well(node)}
        unready = [name for node_id, name in names.items() if node_id not in ready_ids]
        return (
            f"{unready[0]} is not ready: see `swarmd -H {manager_host} doctor`" if unready else ""
        )

    remote.wait(trouble, _TIMEOUT_S)
    nodes = swarm.list("/nodes")
    if is_witness:
        promoted_ids = joining.promoted_with_witnesses(
            nodes, list(names_by_node_id), 0, wanted_managers
        )
        names = {
            node["ID"]: _get_hostname(node) for node in nodes if node["ID"] in promoted_ids
        } | names
        for node_id in names_by_node_id:
            update_node(swarm, node_id, _label_as_witness)
    else:
        promoted_ids = joining.promoted(nodes, list(names_by_node_id), wanted_managers)
    for node_id in promoted_ids:
        update_node(swarm, node_id, lambda node: node["Spec"] | {"Role": "manager"})
        remote.wait(trouble, _TIMEOUT_S)
        remote.say(f"{names[node_id]}: is a manager")
    nodes = swarm.list("/nodes")
    manager_count = sum(node["Spec"]["Role"] == "manager" for node in nodes)
    remote.say(f"Nodes: {len(nodes)}. Managers among them: {manager_count}.")
    if manager_count < (wanted_managers or (3 if len(nodes) >= 3 else 1)):
        steps = (
            NextStep("for more managers, name more hosts"),
            advise_promoting("make a manager of a worker instead"),
        )
        remote.say(f"{Advice('', steps)}.")


def _label_as_witness(node: Json) -> Json:
    labels = (node["Spec"].get("Labels") or {}) | {WITNESS: "yes", PROXY: "no"}
    return {**node["Spec"], "Labels": labels}


def _has_lost_first_host(swarm: Client) -> bool:
    """Whether the host stored for this swarm is no longer a manager, and another host is in use."""
    if not isinstance(swarm.host, SwarmHost) or resolve_host(swarm.host) == swarm.host:
        return False
    logins = remembered.read("logins")
    return all(remote.url(logins.get(key, "")) != swarm.host for key in _list_manager_ids(swarm))


def _list_manager_ids(swarm: Client) -> list[str]:
    return sorted(node["ID"] for node in swarm.list("/nodes") if node["Spec"]["Role"] == "manager")


def _remember(swarm: Client, name: str) -> None:
    manager_ids = tuple(_list_manager_ids(swarm))
    record = Record(resolve_host(swarm.host), {}, swarm.get("/swarm")["ID"], manager_ids)
    remote.say(finishing.remember(record, name))
