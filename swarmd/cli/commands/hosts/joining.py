"""Decides which hosts can join a swarm, by which address, and which become managers.

`node add` surveys the hosts over ssh, and passes their `Facts` here.  A witness is a manager that
only votes, and runs no task.
"""

from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_interface

from swarmd.cli.commands._old_api import API_VARIABLE, is_old_version
from swarmd.cli.commands.hosts._first_address import may_be_local
from swarmd.cli.commands.hosts._links import is_wired
from swarmd.cli.commands.hosts.facts import Facts, Package, package_for
from swarmd.client.http import Json
from swarmd.client.nodes import refer_to_node
from swarmd.errors import PreconditionError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.lib.printable import quote_word
from swarmd.model.node_steps import (
    LEAVING_COST,
    advise_demoting,
    advise_emptying,
    advise_leaving,
    advise_promoting,
    advise_readdressing,
)
from swarmd.packager.sources import ARCHITECTURES
from swarmd.wire.errors import IS_REMOVED, LEAVE_SWARM_MODE

#: This advice is only for a swarm of one node, because other nodes would have to join again.
_READDRESS = advise_readdressing(
    "give the manager another address of its own, if no other host can reach this one",
    host="MANAGER",
)
_REPEAT = NextStep("run this command again")


def refusal(
    host: Facts,
    members: Collection[str],
    packages: Sequence[Package],
    *,
    installs_engine: bool,
    how_to_get: str,
) -> str:
    """Return why the host cannot join the swarm of `members`, with a remedy, or "" if it can.

    `how_to_get` is the remedy if it needs a package and `packages` has none for it.
    """
    if host.node_id in members:
        return ""
    checks = (
        (host.state == "locked", "is a locked manager: run `swarmd swarm unlock` there"),
        (_was_removed(host, members), _refuse_removed(host)),
        (host.state not in ("", "inactive"), _refuse_member(host)),
        (
            not host.state and host.has_stored_node,
            (
                "has the state of a swarm, but swarmd does not answer: run `systemctl start swarmd` "
                "there. If that fails, `journalctl -u swarmd` says what to do"
            ),
        ),
        (bool(host.snap_root), _refuse_snap(host)),
        (
            not host.can_run_package and (not host.state or packages),
            (
                f"runs {host.system or 'an unknown system'}, and the package needs Debian 12 or Ubuntu "
                "22.04 or newer, with systemd: install swarmd there with uv, as docs/reference/install.md "
                "says under 'pip and uv', and omit --package"
            ),
        ),
        (
            host.lacks_swarmd and host.architecture not in ARCHITECTURES,
            f"is an {host.architecture} machine: use one with amd64 or arm64",
        ),
        (
            not host.has_docker and not installs_engine,
            "has no Docker Engine: add --install-engine, or install one there",
        ),
        (
            host.has_docker and not host.engine and not installs_engine,
            (
                "has a Docker Engine that does not answer `docker info`: run `systemctl start docker` "
                "there, or add --install-engine"
            ),
        ),
        (
            not host.state and host.engine not in ("", "inactive"),
            f"is in a Docker swarm. {LEAVE_SWARM_MODE}",
        ),
        (
            (host.lacks_swarmd or packages) and package_for(host, packages) is None,
            f"needs swarmd's package: {how_to_get}",
        ),
    )
    return next((f"{host.name} {text}." for applies, text in checks if applies), "")


def _refuse_removed(host: Facts) -> str:
    args = ("swarmd", "-H", f"ssh://{host.name}", "swarm", "leave", "--force")
    step = NextStep("let it leave", args, LEAVING_COST, loses_data=True, then=(_REPEAT,))
    return str(Advice("was removed from its swarm, but has not left it yet", (step,)))


def _refuse_member(host: Facts) -> str:
    reference = host.node_id or "NODE"
    steps = (
        NextStep("see which", ("swarmd", "doctor"), host=host.name),
        chain_steps(
            advise_emptying(reference, "take it out, on a manager of that swarm"),
            advise_demoting(reference, "demote it, there too"),
            advise_leaving("let it leave", host=host.name),
        ),
    )
    advice = Advice("is in another swarm, or its join has not ended", steps)
    return f"{advice}. A swarm's last manager can leave only by force, which erases that swarm"


def _refuse_snap(host: Facts) -> str:
    """Return the refusal of a host with Docker's snap, and the steps to replace the snap.

    The steps delete nothing, and the first one fails if another engine has data on the host.
    """
    refused = (
        "has Docker's snap, whose engine swarmd cannot work with. Do not remove the snap yet: that "
        "deletes its data"
    )
    if host.engine not in ("", "inactive"):
        return (
            f"{refused}. First replace this node of Docker's swarm by a host that has the package "
            "docker.io"
        )
    volumes = quote_word(f"{host.snap_root}/volumes")
    return (
        f"{refused}. To move to the package docker.io, stop your containers, and run "
        f"`mkdir /var/lib/docker && snap disable docker && cp -a {volumes} /var/lib/docker/ && "
        "apt-get update && apt-get install docker.io docker-compose-v2` there as root. That copies "
        "the volumes, but no images and containers, so give each anonymous volume with data a name "
        "first. See 'Docker's snap' in docs/reference/install.md for that, and if a step fails"
    )


def _was_removed(host: Facts, members: Collection[str]) -> bool:
    """Whether a host that is not among the `members` was removed from its swarm.

    The host itself may not know, if it has not reached a manager yet or its certificate has
    expired.  An active host belongs to another swarm, such as one that was restored from this
    swarm's backup.
    """
    knows_members = any(manager in members for manager in host.managers)
    return host.error == IS_REMOVED or (knows_members and host.state in ("pending", "error"))


def describe_old_engine(host: Facts) -> str:
    """Return a warning if the engine that the host has, or would get, is too old for some clients."""
    if is_old_version(host.engine_api):
        return (
            f"{host.name}: its engine is older than Docker 25. swarmd works with it, but docker 29.0 "
            f"to 29.2 reach it only with {API_VARIABLE}={host.engine_api}, and other new clients may "
            "not at all."
        )
    if host.has_docker or host.system != "debian 12":
        return ""
    return (
        f"{host.name}: Debian 12's engine is Docker 20.10. swarmd works with it, but docker 29.0 to "
        "29.2 reach it only with DOCKER_API_VERSION=1.41, and other new clients may not at all. For "
        "a newer one, install Docker's own package docker-ce there first, or use Debian 13."
    )


def candidates(
    hosts: Sequence[Facts], known: Collection[str], subnet: IPv4Network | IPv6Network | None
) -> dict[str, list[str]]:
    """Return each host's addresses, the best first.  `known` are those of the swarm's managers.

    The best address shares a subnet with a manager.  After that, IPv4 comes before IPv6, and
    private addresses before public ones, between which traffic needs a tunnel.  Public ones
    come first if the managers have no others.  Then the subnet with the most other hosts wins, and
    then a physical network.  An address that two hosts have is left out.

    The address by which ssh reaches the host comes last.  It serves hosts in different private
    networks.
    """
    candidates_by_host = {}
    is_public_swarm = bool(known) and all(ip_address(address).is_global for address in known)
    for host in hosts:
        peer_ips = [
            ip_interface(interface).ip
            for peer in hosts
            if peer != host
            for interface in peer.addresses
        ]
        own_addresses = [
            interface
            for interface in map(ip_interface, host.addresses)
            if interface.ip not in peer_ips
        ]
        own_addresses.sort(
            key=lambda interface: (
                not any(ip_address(address) in host.find_network(interface) for address in known),
                interface.version,
                not (interface.ip.is_global if is_public_swarm else interface.ip.is_private),
                -sum(address in host.find_network(interface) for address in peer_ips),
                may_be_local(host, interface),
                not is_wired(host.links, host.name_interface(interface)),
            )
        )
        taken_ips = {
            *map(str, peer_ips),
            *known,
            *(str(interface.ip) for interface in own_addresses),
        }
        taken_ips |= {peer.ssh_address for peer in hosts if peer != host}
        if host.ssh_address and host.ssh_address not in taken_ips:
            own_addresses.append(ip_interface(host.ssh_address))
        candidates_by_host[host.name] = [
            str(interface.ip)
            for interface in own_addresses
            if subnet is None or interface.ip in subnet
        ]
    return candidates_by_host


def addresses(
    offered: Mapping[str, Sequence[str]],
    reached: Mapping[str, Collection[str]],
    known: Collection[str],
    *,
    has_one_node: bool = False,
) -> dict[str, str]:
    """Return, for each new host, its best address that all other hosts reach.

    `offered` has each new host's own addresses, the best first.  `reached` has the addresses that
    each host could connect to.  `known` are the managers' addresses.  Raises PreconditionError.
    """
    chosen = {}
    problems = []
    remedy = "open 2377/tcp, 7946/udp, 4789/udp and 51820/udp between the hosts"
    for name, offered_addresses in offered.items():
        peers = [peer for peer in reached if peer != name]
        reached_by_all = [
            address
            for address in offered_addresses
            if all(address in reached[peer] for peer in peers)
        ]
        if unreached_managers := sorted(set(known) - set(reached[name])):
            cause = (
                f"{name} does not reach the manager at {unreached_managers[0]}: {remedy}. If that address is "
                "in another private network, first connect the two networks"
            )
            problems.append(f"{Advice(cause, (_READDRESS,) if has_one_node else ())}.")
        elif not offered_addresses:
            problems.append(f"{name} has no address to join by: check `ip addr` and --subnet.")
        elif not reached_by_all:
            peer = next(peer for peer in peers if offered_addresses[0] not in reached[peer])
            unreached_addresses = [
                address for address in offered_addresses if address not in reached[peer]
            ]
            problems.append(
                f"{peer} does not reach {name} at {' or '.join(unreached_addresses)}: {remedy}."
            )
        else:
            chosen[name] = reached_by_all[0]
    if problems:
        raise PreconditionError("\n".join([*problems, "Nothing was changed."]))
    return chosen


def promoted(nodes: Sequence[Json], named: Sequence[str], wanted: int | None) -> list[str]:
    """Return the node ids among `named` that become managers, so that there are `wanted` managers.

    The default is three managers.  If `named` has too few workers to reach that number, no node is
    promoted, because two managers are less reliable than one.
    """
    manager_ids = {node["ID"] for node in nodes if node["Spec"]["Role"] == "manager"}
    worker_ids = [name for name in named if name not in manager_ids]
    missing_count = max(0, (wanted or 3) - len(manager_ids))
    return worker_ids[:missing_count] if len(worker_ids) >= missing_count else []


def promoted_with_witnesses(
    nodes: Sequence[Json], named: Sequence[str], new: int, wanted: int | None
) -> list[str]:
    """Return the ids of the nodes that become managers when witnesses are added.

    The witnesses are the `named` nodes, and `new` more hosts that have not joined yet.

    The swarm's other workers are promoted if all of them are needed.  Raises PreconditionError.
    """
    for node in nodes:
        if node["ID"] in named and node["Spec"]["Availability"] != "drain":
            name = refer_to_node(nodes, node["ID"])
            drain = NextStep("drain it", ("swarmd", "node", "drain", name), then=(_REPEAT,))
            raise PreconditionError(f"{quote_word(name)} may have tasks or data").with_steps(drain)
    workers = [node for node in nodes if node["Spec"]["Role"] != "manager"]
    witness_ids = [node["ID"] for node in workers if node["ID"] in named]
    other_worker_ids = [
        node["ID"]
        for node in workers
        if node["ID"] not in named and node["Status"]["State"] == "ready"
    ]
    future_manager_count = len(nodes) - len(workers) + len(witness_ids) + new
    missing_count = (wanted or 3) - future_manager_count
    if missing_count <= 0:
        return witness_ids
    if len(other_worker_ids) > missing_count:
        cause = f"a witness is no use among fewer than {wanted or 3} managers"
        promotion = advise_promoting(f"choose {missing_count} more")
        raise PreconditionError(cause).with_steps(chain_steps(promotion, _REPEAT))
    if len(other_worker_ids) < missing_count:
        raise PreconditionError(
            "a witness needs a swarm of two other hosts that are up: add those first, without --witness"
        )
    return [*other_worker_ids, *witness_ids]
