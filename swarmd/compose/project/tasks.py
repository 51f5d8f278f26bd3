"""Gives a project's services the replicas, the node and the labels that `swarmd up` asks for.

Most functions return a changed copy of `loaded`, the project's merged files.  `swarm` has the nodes
and the project's deployed services.  A service is *pinned* to a node by a placement constraint, and
its *home* is the node that has its data.
"""

import copy
import ipaddress
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from swarmd.compose import api, model
from swarmd.compose.containers import volume_name
from swarmd.compose.data_notes import pins
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Severity
from swarmd.compose.project.data import Group, Swarm
from swarmd.compose.project.mounts import DATA_DIRECTORY, UNNAMED
from swarmd.compose.selection import chosen
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.printable import quote_word
from swarmd.model import settings
from swarmd.model.containers.task_api import is_engine_socket
from swarmd.model.deployment.project import COMPOSE, DOMAIN_NAME, START_DEADLINE
from swarmd.model.deployment.rollout import HEALTH_WAIT
from swarmd.model.settings import autoscaled_hint, is_autoscaled
from swarmd.model.storage.home_choice import DataGroup, GroupVolume
from swarmd.model.storage.operation import INCOMING_INFIX, KEPT_SUFFIX

#: Remembers `--node` for the next `up`.  Users do not set it, and only the CLI reads it.
_NODE_LABEL = "io.swarmd.project.node"
_DEFAULT_START_DEADLINE = "10m"
_DEFAULT_HEALTH_WAIT = "1m"
_ADDRESS_KEYS: Final = ("ipv4_address", "ipv6_address")
#: What to do instead, for each key that takes only addresses.
_ADDRESS_REMEDIES = {
    "dns": "remove it there, and the tasks ask their node's name servers",
    "extra_hosts": "remove that entry, and add its name to the `aliases` of the service that it "
    "means. For the host, write host-gateway",
}
#: The subnet of such a network is a real one, whose other machines keep their addresses.
_LAN_DRIVERS = ("macvlan", "ipvlan")
_DISCOVERY_LABEL = re.compile(r"traefik\.|caddy(_\d+)?(\.|$)")
_SCALE = re.compile(r"(.+)=([0-9]{1,9})")


def _copy_model(loaded: Loaded) -> Loaded:
    return replace(loaded, model=copy.deepcopy(loaded.model))


def scale_services(loaded: Loaded, stack: str, scales: Sequence[str]) -> Loaded:
    """Apply each `SERVICE=NUM`.  Raises InvalidArgumentError."""
    loaded = _copy_model(loaded)
    for scale in scales:
        if not (match := _SCALE.fullmatch(scale)):
            raise InvalidArgumentError(f'invalid --scale "{scale}": write SERVICE=NUM, as in web=3')
        (name,) = chosen(loaded, [match[1]], with_dependencies=False)
        deploy = loaded.model["services"][name].setdefault("deploy", {})
        if deploy.get("mode", "").startswith("global"):
            raise InvalidArgumentError(f"{name} runs once on each node: leave out --scale {scale}")
        if is_autoscaled(deploy.get("labels", {})):
            raise InvalidArgumentError(autoscaled_hint(name_in(stack, name)))
        deploy["replicas"] = int(match[2])
    return loaded


def add_compose_labels(loaded: Loaded) -> Loaded:
    """Make tasks behave like containers, unless the file's own labels say otherwise."""
    loaded = _copy_model(loaded)
    for service in loaded.model["services"].values():
        deploy = service.setdefault("deploy", {})
        labels = deploy["labels"] = {COMPOSE: "yes", **deploy.get("labels", {})}
        # A file with a failure action was written for a swarm, and relies on the timing of its
        # health check, so it gets no default deadlines.
        if labels[COMPOSE] == "yes" and "failure_action" not in deploy.get("update_config", {}):
            if START_DEADLINE not in labels:  # the file's own deadline holds for updates too
                labels.setdefault(HEALTH_WAIT, _DEFAULT_HEALTH_WAIT)
            labels.setdefault(START_DEADLINE, _DEFAULT_START_DEADLINE)
    return loaded


def add_domain_names(loaded: Loaded) -> Loaded:
    """Turn each `domainname` into a label.  Add a note instead if it is no valid domain."""
    loaded = _copy_model(loaded)
    notes = list(loaded.notes)
    for name, service in loaded.model["services"].items():
        if not (domain := service.get("domainname")):
            continue
        if settings.value({DOMAIN_NAME: domain}, DOMAIN_NAME):
            labels = service.setdefault("deploy", {}).setdefault("labels", {})
            labels.setdefault(DOMAIN_NAME, domain)
        else:
            why = "write a domain of at most 64 characters, such as example.com"
            place = loaded.place("services", name, "domainname")
            notes.append(place.remark(Severity.UNSUPPORTED, why))
    return replace(loaded, notes=tuple(notes))


def choose_nodes(loaded: Loaded, stack: str, swarm: Swarm, node: str | None) -> dict[str, str]:
    """Return the hostname to which each service is pinned: `node`, or else its earlier pin.

    Raises InvalidArgumentError unless exactly one node has that name.
    """
    earlier = {name: spec["Labels"].get(_NODE_LABEL, "") for name, spec in swarm.services.items()}
    # A new service follows the project's other services.  `max` prefers any name to "".
    project_node = max(earlier.values(), default="")
    hostnames = {}
    for name in loaded.model["services"]:
        earlier_node = earlier.get(name_in(stack, name), project_node)
        wanted_node = earlier_node if node is None else node
        if wanted_node:
            hostnames[name] = _find_hostname(swarm, wanted_node)
    return hostnames


def choose_proxy_node(loaded: Loaded, stack: str, swarm: Swarm, origin: str | None) -> str | None:
    """Return the node for a new project whose proxy finds its containers by the engine's socket.

    `origin` is the node from which the project is taken over, or that of its bind mounts.  Return
    None if the project has no such proxy, or if its files or its data restrict the placement.
    """
    services = loaded.model["services"].values()
    deploys = [service.get("deploy", {}) for service in services]
    is_placed = any(d.get("placement") or d.get("mode", "").startswith("global") for d in deploys)
    if swarm.services or len(swarm.nodes) < 2 or is_placed:
        return None
    if not (any(map(mounts_socket, services)) and any(map(is_discovered, services))):
        return None
    if origin:
        return origin
    homes = _find_data_nodes(loaded, stack, swarm)
    if len(homes) > 1 or any(v.get("external") for v in loaded.model["volumes"].values()):
        return None
    usable = {
        node_id
        for node_id, node in swarm.nodes.items()
        if (node["Spec"].get("Availability"), node["Status"].get("State")) == ("active", "ready")
    }

    def rank(node_id: str) -> tuple[int, str]:
        """Prefer the node that grants the most host access, since the services may need some."""
        grants = swarm.nodes[node_id].get("Description", {}).get("Grants") or ()
        return -len(grants), swarm.names({node_id})

    candidates = usable & homes if homes else usable
    return min(candidates, key=rank, default=None)


def _find_data_nodes(loaded: Loaded, stack: str, swarm: Swarm) -> set[str]:
    """Return the nodes that may have current data in one of the project's volumes."""
    names = {volume_name(stack, name, volume) for name, volume in loaded.model["volumes"].items()}
    prefixes = f"{stack}_{DATA_DIRECTORY}", f"{stack}_{UNNAMED}"
    listed = {copy["Name"] for copy in swarm.volumes()["Volumes"]}
    listed |= {record["Name"] for record in swarm.volumes().get("Kept", ())}
    set_aside = {name for name in listed if KEPT_SUFFIX.search(name) or INCOMING_INFIX in name}
    names |= {name for name in listed - set_aside if name.startswith(prefixes)}
    if not names:
        return set()
    group = DataGroup(volumes=tuple(GroupVolume(name=name) for name in sorted(names)))
    services = [name_in(stack, name) for name in loaded.model["services"]]
    (choice,) = swarm.choose_homes([group], services).choices
    return set[str]().union(*choice.volumes.values())


def mounts_socket(service: model.Service) -> bool:
    """Return whether a service mounts the engine's socket."""
    return any(is_engine_socket(m.get("source", "")) for m in service.get("volumes", ()))


def is_discovered(service: model.Service) -> bool:
    """Return whether a service has the settings by which Traefik, Caddy or nginx-proxy finds it."""
    has_label = any(map(_DISCOVERY_LABEL.match, service.get("labels", {})))
    return has_label or "VIRTUAL_HOST" in service.get("environment", {})


def _find_hostname(swarm: Swarm, node: str) -> str:
    """Return the hostname of a node that is given by id or name.  Raises InvalidArgumentError."""
    name = swarm.names({node}) if node in swarm.nodes else node
    node_ids = swarm.find_named(name)
    if len(node_ids) != 1:
        raise InvalidArgumentError(
            f"the project is to run on {node}, but {len(node_ids) or 'no'} nodes have that name: "
            'give --node a hostname that `swarmd node ls` shows once, or "" for any node'
        )
    hostname = swarm.names({node_ids[0]})
    if node in swarm.nodes and node != node_ids[0]:
        raise InvalidArgumentError(
            f"node {node} is down, and its host has joined again: give --node {quote_word(hostname)}"
        )
    return hostname


def pin_services(loaded: Loaded, swarm: Swarm, hostnames: Mapping[str, str]) -> Loaded:
    """Constrain services to their nodes.  Raises ComposeError if the file names another node."""
    loaded = _copy_model(loaded)
    for name, hostname in hostnames.items():
        deploy = loaded.model["services"][name].setdefault("deploy", {})
        constraints = deploy.setdefault("placement", {}).setdefault("constraints", [])
        existing_pins = pins({"TaskTemplate": {"Placement": {"Constraints": constraints}}})
        for (key, value), text in existing_pins.items():
            pinned_host = swarm.names({value}) if value in swarm.nodes else value
            if key in ("node.id", "node.hostname") and pinned_host.lower() != hostname.lower():
                at = loaded.place("services", name, "deploy", "placement", "constraints")
                raise at.refusal(f'{text} excludes --node {hostname}: remove it, or give --node ""')
        constraints.append(f"node.hostname=={hostname}")
        deploy.setdefault("labels", {})[_NODE_LABEL] = hostname
    return loaded


def check_data_nodes(
    services: Mapping[str, api.ServiceSpec], groups: Sequence[Group], swarm: Swarm
) -> None:
    """Raises PreconditionError if `--node` would move a service away from its data."""
    for group in groups:
        home = swarm.names({group.node_id}) if group.node_id else ""
        for name in sorted(services.keys() & group.services):
            pinned_node = services[name]["Labels"].get(_NODE_LABEL, home)
            if home and pinned_node != home:
                raise PreconditionError(
                    f"{name} cannot run on {pinned_node}, because its data is on {home}: give --node "
                    f'{home}, or --node "" to leave each service with its data'
                )


class _AddressUse(NamedTuple):
    service: str
    key: str
    address: str


def _list_address_uses(loaded: Loaded) -> Iterator[_AddressUse]:
    for name, service in loaded.model["services"].items():
        for address in service.get("dns", ()):
            yield _AddressUse(name, "dns", address)
        for entry in service.get("extra_hosts", ()):
            yield _AddressUse(name, "extra_hosts", entry.partition(":")[2])


def check_fixed_addresses(loaded: Loaded, names: Collection[str]) -> None:
    """Raise one ComposeError for all fixed IP addresses of these services.  Tasks can have none."""
    fixed_addresses = [
        (loaded.place("services", name, "networks", network, key), address)
        for name in sorted(names)
        for network, options in (loaded.model["services"][name].get("networks") or {}).items()
        for key in _ADDRESS_KEYS
        if (address := (options or {}).get(key))
    ]
    if not fixed_addresses:
        return
    (first_place, address), *others = fixed_addresses
    text = (
        "a task cannot have a fixed address: remove this key, and use the name "
        f"{first_place.service} or a published port wherever {address} is used"
    )
    if others:
        listed = ", ".join(
            f"{other_address} of {at.service} ({at.document.name}:{at.document.line(at.path)})"
            for at, other_address in others
        )
        text += f". Do the same for {listed}"
    addresses = {address for _, address in fixed_addresses}
    for key, remedy in _ADDRESS_REMEDIES.items():
        uses = [
            use for use in _list_address_uses(loaded) if use.key == key and use.address in addresses
        ]
        if uses:
            used = ", ".join(sorted({use.address for use in uses}))
            users = ", ".join(sorted({use.service for use in uses}))
            text += f". A name cannot replace {used} in `{key}` of {users}: {remedy}"
    raise first_place.refusal(text)


def note_dead_addresses(loaded: Loaded) -> Loaded:
    """Add a note on each address of the project's own subnets in `dns` or `extra_hosts`.

    Raises ComposeError if `dns` has a service's name instead of an address.
    """
    notes = list(loaded.notes)
    for service, key, address in _list_address_uses(loaded):
        at = loaded.place("services", service, key)
        if key == "dns" and address in loaded.model["services"]:
            raise at.refusal(
                f"{address} is no address, and has no fixed one: {_ADDRESS_REMEDIES[key]}"
            )
        for name, network in loaded.model["networks"].items():
            if _has_address(network, address):
                why = f"{address} is in network {name}, where no task has a fixed address"
                notes.append(at.remark(Severity.DOUBTFUL, f"{why}: {_ADDRESS_REMEDIES[key]}"))
    return replace(loaded, notes=tuple(notes))


def _has_address(network: model.Network, address: str) -> bool:
    if network.get("external") or network.get("driver") in _LAN_DRIVERS:
        return False
    pools = network.get("ipam", {}).get("config", ())
    return any(_is_in_subnet(address, pool.get("subnet", "")) for pool in pools)


def _is_in_subnet(address: str, subnet: str) -> bool:
    try:
        return ipaddress.ip_address(address) in ipaddress.ip_network(subnet, strict=False)
    except ValueError:
        return False


def warn_of_sockets(services: Mapping[str, api.ServiceSpec], swarm: Swarm) -> Iterator[str]:
    """Yield one warning for the services that may watch another engine than the project's."""
    names = []
    for name, spec in services.items():
        mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        has_socket = any(is_engine_socket(mount.get("Source", "")) for mount in mounts)
        if has_socket and "Replicated" in spec["Mode"] and not pins(spec):
            names.append(name)
    if names and len(swarm.nodes) > 1:
        verb = "mount" if len(names) > 1 else "mounts"
        yield (
            f"{', '.join(names)} {verb} the engine's socket, which shows only the containers of its "
            "node: add --node NAME to keep the whole project on one"
        )
