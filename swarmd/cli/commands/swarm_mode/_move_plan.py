"""Plans the move of a Docker swarm to swarmd, and rehearses the move in memory.  Pure.

The plan holds an `Arrival`: Docker's nodes, networks, secrets, configs and services, which the new
swarm creates with the same ids.  The rehearsal adds them to an empty store, and runs the real
validation and scheduling code.  So an object that swarmd would refuse, or a slot (one replica) that
it could not place, is known before anything stops.
"""

import ipaddress
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain

import msgspec
from msgspec.structs import replace

from swarmd.api.writes.arrival import add_objects
from swarmd.api.writes.swarm import check_spec
from swarmd.api.writes.transaction import Transaction
from swarmd.cli.commands.hosts.tunnel_ends import End, group_partners, list_pairs
from swarmd.cli.commands.hosts.turns import name_of
from swarmd.cli.commands.swarm_mode import _refusals, _slots
from swarmd.cli.commands.swarm_mode._record import FormerNode, FormerService, Record
from swarmd.cli.commands.swarm_mode._refusals import DockerHost
from swarmd.cli.commands.swarm_mode._slots import Lists, PlacedService, Slot
from swarmd.client.http import Json
from swarmd.defaults import VXLAN_PORT
from swarmd.dispatcher.control.passes import DirtySet, control
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.errors import SwarmError
from swarmd.lib.advice import Advice
from swarmd.model.cluster import DEFAULT_ADDR_POOL, Cluster, JoinSecrets
from swarmd.model.ids import ClusterID, ConfigID, NodeID, SecretID
from swarmd.model.names import registry_of
from swarmd.model.networking.encryption import Encryption
from swarmd.model.node import NodeDescription, NodeState, NodeStatus
from swarmd.model.payload import Config, Payload, Secret
from swarmd.model.settings import STICKY, read_encryption
from swarmd.model.storage.volumes import REPLICA_SUFFIX
from swarmd.model.task import UNPLACED_STATES, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import FEATURE_LEVEL, Kind, PutCluster, PutNode
from swarmd.store.tables import Tables
from swarmd.volumes.pins import advise_on_pin
from swarmd.volumes.slots import bound_slots
from swarmd.wire.arrival import (
    Arrival,
    ArrivingNetwork,
    ArrivingObject,
    ArrivingService,
    ArrivingTask,
)
from swarmd.wire.codec import convert
from swarmd.wire.payload import Asked
from swarmd.wire.swarm import decode_init

#: The data of each secret in the rehearsal: one byte in base64.
_STAND_IN_DATA = "AA=="
#: One pass of the control loop places 256 tasks of a service, and the supported size is 10,000.
_MAX_ROUNDS = 100


@dataclass(frozen=True)
class MovePlan:
    """What the move does."""

    #: The body of `POST /swarm/init`, without addresses and keys.
    settings: Json
    #: The objects to create in the new swarm.  The secrets' specs lack their data.
    arrival: Arrival
    record: Record
    #: The description of the plan for the user.
    lines: Sequence[str]
    refusals: Sequence[str]
    #: The name of the overlay network that has each VXLAN id.
    names_by_vni: Mapping[int, str]

    @property
    def is_locked(self) -> bool:
        """Whether the managers need a key to start."""
        return bool(self.settings["Spec"].get("EncryptionConfig", {}).get("AutoLockManagers"))

    @property
    def encryption(self) -> Encryption:
        """The pairs of nodes that encrypt the traffic of all networks."""
        return read_encryption(self.settings["Spec"].get("Labels") or {})

    @property
    def encrypted_networks(self) -> list[str]:
        """The names of the networks that are encrypted between all nodes."""
        specs = (network.spec for network in self.arrival.networks)
        return [spec["Name"] for spec in specs if _is_encrypted(spec)]


def plan_move(swarm: Json, lists: Lists, hosts: Sequence[DockerHost], now: Timestamp) -> MovePlan:
    """Plan and rehearse the move.  `swarm` is the response of `GET /swarm`."""
    inventories = {host.node_id: host.inventory for host in hosts}
    services = _slots.place_services(lists, inventories)
    settings = _build_settings(swarm)
    arrival = _build_arrival(settings, lists, services)
    refusals = list(_refusals.check_swarm(swarm, lists, hosts))
    rehearsal = _Rehearsal(swarm["ID"], lists, hosts, now)
    if not refusals:
        refusals += _refusals.check_services(services, lists)
        refusals += _refusals.check_containers({host.login: host.inventory for host in hosts})
        refusals += rehearsal.run(settings, arrival)
    record = _build_record(swarm, lists, hosts, services, rehearsal)
    losses = _describe_losses(swarm, lists, hosts, services, rehearsal.list_renumbered(arrival))
    lines = [
        *_describe_objects(arrival, record),
        *_indent(
            "Each task starts again on its host. For the data:",
            chain(_describe_data(services, record), rehearsal.describe_pins()),
        ),
        *_indent("These do not arrive:", losses),
        *_describe_encryption(record, read_encryption(swarm["Spec"].get("Labels") or {})),
        describe_outage(record),
        (
            f"Docker's swarm is set aside, with its secrets. `swarmd swarm hand-back` returns to it "
            f"until {format_date(record.expires_at)}, when its certificates expire."
        ),
    ]
    return MovePlan(settings, arrival, record, lines, refusals, rehearsal.name_vnis())


def describe_outage(record: Record) -> str:
    """Return a sentence on what stops during a take-over or a hand-back."""
    units = {unit for shutdown in record.shutdowns.values() for unit in shutdown.dependent_units}
    others = f", and with {', '.join(sorted(units))}" if units else ""
    return f"All services stop for the move, and each engine restarts with its other containers{others}."


def format_date(seconds: int) -> str:
    """Format seconds since 1970 as a date."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d")


def _build_settings(swarm: Json) -> Json:
    ca_config = dict(swarm["Spec"].get("CAConfig") or {})
    ca_config.pop("ExternalCAs", None)
    return {
        "Spec": {**swarm["Spec"], "CAConfig": ca_config},
        "DefaultAddrPool": swarm.get("DefaultAddrPool") or list(DEFAULT_ADDR_POOL),
        "SubnetSize": swarm.get("SubnetSize") or 24,
        "DataPathPort": swarm.get("DataPathPort") or VXLAN_PORT,
    }


def _build_arrival(settings: Json, lists: Lists, services: Sequence[PlacedService]) -> Arrival:
    predefined_names = {
        network["Id"]: network["Name"]
        for network in lists["networks"]
        if _slots.is_predefined(network)
    }
    ids_with_chosen_subnet = {
        attachment["Network"]["ID"]
        for task in lists["tasks"]
        for attachment in task.get("NetworksAttachments") or ()
        if (attachment["Network"]["Spec"].get("IPAMOptions") or {}).get("Configs")
    }
    networks = (
        ArrivingNetwork(
            id=network["Id"],
            spec=network,
            has_assigned_subnet=network["Id"] not in ids_with_chosen_subnet
            and _is_from_pool(network, settings),
        )
        for network in sorted(lists["networks"], key=lambda network: network["Name"])
        if network["Scope"] == "swarm" and network["Id"] not in predefined_names
    )
    paused_node_ids = [
        node["ID"] for node in lists["nodes"] if node["Spec"]["Availability"] == "pause"
    ]
    return Arrival(
        nodes=_list_objects(lists["nodes"]),
        networks=tuple(networks),
        secrets=tuple(map(_without_template, _list_objects(lists["secrets"]))),
        configs=_list_objects(lists["configs"]),
        services=tuple(
            _build_service(placed, predefined_names, paused_node_ids) for placed in services
        ),
    )


def _list_objects(listed: Sequence[Json]) -> tuple[ArrivingObject, ...]:
    ordered = sorted(listed, key=lambda item: item["ID"])
    return tuple(ArrivingObject(id=item["ID"], spec=item["Spec"]) for item in ordered)


def _without_template(secret: ArrivingObject) -> ArrivingObject:
    spec = {key: part for key, part in secret.spec.items() if key != "Templating"}
    return replace(secret, spec=spec)


def _is_from_pool(network: Json, settings: Json) -> bool:
    """Whether the network has one subnet, which Docker could have taken from its address pool."""
    configs = network["IPAM"].get("Config") or []
    if len(configs) != 1 or any(configs[0].get(key) for key in ("IPRange", "AuxiliaryAddresses")):
        return False
    subnet = ipaddress.ip_network(configs[0]["Subnet"], strict=False)
    pools = map(ipaddress.ip_network, settings["DefaultAddrPool"])
    is_inside = any(pool.version == subnet.version and pool.overlaps(subnet) for pool in pools)
    has_usual_gateway = configs[0].get("Gateway") in (None, "", str(subnet[1]))
    return is_inside and has_usual_gateway and subnet.prefixlen == settings["SubnetSize"]


def _build_service(
    placed: PlacedService, predefined: Mapping[str, str], paused_node_ids: Sequence[str]
) -> ArrivingService:
    service = placed.service
    previous = service.get("PreviousSpec")
    slots = [slot for slot in placed.slots if _has_task(placed, slot)]
    if "GlobalJob" in placed.spec["Mode"]:
        # Paused nodes are active for a moment to get their tasks, and must not run the job then.
        node_ids_with_task = {slot.node_id for slot in slots}
        slots += [
            Slot(0, 0, node_id, end="complete")
            for node_id in paused_node_ids
            if node_id not in node_ids_with_task
        ]
    return ArrivingService(
        id=service["ID"],
        spec=_name_predefined(placed.spec, predefined),
        previous_spec=previous and _name_predefined(previous, predefined),
        ports=tuple((service.get("Endpoint") or {}).get("Ports") or ()),
        job_iteration=service.get("JobStatus", {}).get("JobIteration", {}).get("Index", 0),
        tasks=tuple(map(_build_task, slots)),
        named_mounts=tuple(placed.formerly_anonymous_mounts),
        becomes_sticky=_becomes_sticky(placed),
    )


def _name_predefined(spec: Json, predefined: Mapping[str, str]) -> Json:
    """Return the spec with `host` and `bridge` given by name, which is their id in swarmd."""
    template = spec["TaskTemplate"]
    networks = [
        {**network, "Target": predefined.get(network["Target"], network["Target"])}
        for network in template.get("Networks") or spec.get("Networks") or ()
    ]
    return {**spec, "TaskTemplate": {**template, "Networks": networks}}


def _has_task(placed: PlacedService, slot: Slot) -> bool:
    """Whether the slot arrives with a task, because it has ended or must stay on its node.

    The new swarm creates the tasks of all other slots itself.
    """
    if slot.end:
        return bool(slot.number or slot.node_id)
    return slot.is_running or (slot.has_local_data and placed.replicas is not None)


def _build_task(slot: Slot) -> ArrivingTask:
    return ArrivingTask(
        slot=slot.number,
        node_id=NodeID(slot.node_id),
        state=TaskState(slot.end or TaskState.NEW),
        image_id=slot.image_id,
    )


def _becomes_sticky(placed: PlacedService) -> bool:
    return _needs_home(placed) and not placed.slots[0].other_writers


def _needs_home(placed: PlacedService) -> bool:
    """Whether the service has one replica with local data, and no label that decides stickiness.

    A sticky replica is pinned to its home, the node that has its data.
    """
    has_data = any(slot.has_local_data and not slot.end for slot in placed.slots)
    return has_data and placed.replicas == 1 and STICKY not in placed.labels


def _is_encrypted(network: Json) -> bool:
    return "encrypted" in (network.get("Options") or {})


def list_tunnel_ends(record: Record) -> list[End]:
    """Return the nodes as ends of tunnels.  The package brings `wg` to each."""
    return [
        End(node.login, node.data_path, gets_tools=True) for node in record.nodes if node.data_path
    ]


def _describe_encryption(record: Record, encryption: Encryption) -> Iterator[str]:
    if partners := group_partners(list_pairs(list_tunnel_ends(record), encryption)):
        scope = "all traffic between the nodes"
        if encryption is Encryption.PUBLIC:
            scope = "the traffic between two nodes, unless both have private addresses"
        yield (
            f"swarmd encrypts {scope}. So {len(partners)} nodes use WireGuard. To do "
            "without, give --encrypt-data=false."
        )


class _Rehearsal:
    """Simulates the move in an empty swarm, whose nodes are described as the real hosts will be."""

    def __init__(
        self, swarm_id: str, lists: Lists, hosts: Sequence[DockerHost], now: Timestamp
    ) -> None:
        self._swarm_id = swarm_id
        self._nodes = lists["nodes"]
        self._hosts = {host.node_id: host for host in hosts}
        self._write = Transaction(Tables(), now)

    def run(self, settings: Json, arrival: Arrival) -> list[str]:
        """Return what the swarm refuses, or else the tasks that it cannot place."""
        try:
            self._create_cluster(settings)
        except (SwarmError, msgspec.DecodeError) as error:
            return [f"swarmd refuses the swarm's settings: {error}."]
        node_arrivals = {
            f"node {name_of(node)}": Arrival(nodes=_list_objects([node])) for node in self._nodes
        }
        if refusals := self._add_each(node_arrivals):
            return refusals
        self._describe_nodes()
        # Each object arrives alone, so that a refusal names it.
        dependencies = {}
        for network in arrival.networks:
            dependencies[f"network {network.spec['Name']}"] = Arrival(networks=(network,))
        for secret in arrival.secrets:
            secret_with_data = replace(secret, spec={**secret.spec, "Data": _STAND_IN_DATA})
            dependencies[f"secret {secret.spec['Name']}"] = Arrival(secrets=(secret_with_data,))
        for config in arrival.configs:
            dependencies[f"config {config.spec['Name']}"] = Arrival(configs=(config,))
        refusals = self._add_each(dependencies)
        services = {
            f"service {service.spec['Name']}": Arrival(services=(service,))
            for service in arrival.services
        }
        return refusals or self._add_each(services) or self._place()

    def list_renumbered(self, arrival: Arrival) -> list[str]:
        """Return the names of the networks that get another subnet."""
        names = []
        for arriving in arrival.networks:
            network = self._write.view.network(arriving.id)
            if network and arriving.has_assigned_subnet:
                subnets = {config.subnet for config in network.subnets}
                if arriving.spec["IPAM"]["Config"][0]["Subnet"] not in subnets:
                    names.append(network.spec.name)
        return names

    def name_vnis(self) -> dict[int, str]:
        """Return the name of the network that has each VXLAN id."""
        networks = self._write.view.networks().values()
        return {vni: network.spec.name for network in networks for vni in network.vnis}

    def describe_pins(self) -> Iterator[str]:
        """Name the constraints because of which a service with data could get no mirror."""
        view = self._write.view
        for service, slot, home in sorted(bound_slots(view), key=lambda bound: bound[0].name):
            is_single = view.spec(service).replicas == 1
            if is_single and (pin := advise_on_pin(view, service, slot, home)):
                cause = (
                    f"`swarmd protect` can give {service.name} no mirror and no fail-over, because "
                    f"{pin.cause}. It no longer needs that to stay with its data"
                )
                steps = [
                    step._replace(purpose=f"{step.purpose}, after the move") for step in pin.steps
                ]
                yield f"{Advice(cause, steps)}."

    def list_excluded_nodes(self, spec: Json) -> tuple[str, ...]:
        """Return the ids of the nodes that a service's constraints exclude."""
        constraints = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()
        nodes = self._write.view.nodes().values()
        return tuple(node.id for node in nodes if not matches(constraints, node))

    def _create_cluster(self, settings: Json) -> None:
        request, _ = decode_init(json.dumps(settings).encode())
        check_spec(request.spec)
        cluster = Cluster(
            id=ClusterID(self._swarm_id),
            spec=request.spec,
            root_certificate="",
            root_key="",
            join_secrets=JoinSecrets(worker="", manager=""),
            default_addr_pool=request.default_addr_pool,
            subnet_size=request.subnet_size,
            data_path_port=request.data_path_port,
            feature_level=FEATURE_LEVEL,
            is_arriving=True,
        )
        self._write.add([PutCluster(record=cluster)])

    def _describe_nodes(self) -> None:
        for docker_node in self._nodes:
            host = self._hosts[docker_node["ID"]]
            description = replace(
                convert(docker_node["Description"], NodeDescription),
                subnets=host.subnets,
                data_path_address=host.data_path_address,
                feature_level=FEATURE_LEVEL,
                tunnel_key="stand-in",  # `take_over` checks WireGuard on the hosts.
                holds_socket=True,
            )
            status = NodeStatus(state=NodeState.READY, addr=host.address, since=self._write.now)
            node = self._write.view.nodes()[docker_node["ID"]]
            self._write.add([PutNode(record=replace(node, description=description, status=status))])

    def _add_each(self, arrivals: Mapping[str, Arrival]) -> list[str]:
        refusals = []
        for title, arrival in arrivals.items():
            try:
                self._add(arrival)
            except (SwarmError, msgspec.DecodeError) as error:
                refusals.append(f"swarmd refuses {title}: {error}.")
        return refusals

    def _add(self, arrival: Arrival) -> None:
        self._write.add(add_objects(arrival, _build_payload)(self._write.view, self._write.now))

    def _place(self) -> list[str]:
        """Run the control loop, and return a refusal for each service that its node cannot run."""
        view = self._write.view
        tied_task_ids = [
            task.id for service_id in view.services() for task in view.tasks_of(service_id).values()
        ]
        self._add(Arrival(is_complete=True))
        everything = DirtySet(services=tuple(view.services()), has_nodes=True)
        for _ in range(_MAX_ROUNDS):
            if not (changes := control(view, everything, self._write.now).changes):
                break
            self._write.add(changes)
        refusals = {}
        for task in filter(None, map(view.task, tied_task_ids)):
            if task.state in UNPLACED_STATES and not task.status.err.startswith("waiting for"):
                name = view.spec_of(task).name
                hostname = view.nodes()[task.node_id].hostname
                refusals[name] = (
                    f"{name} would not start on {hostname}, where it ran last: "
                    f"{task.status.err or 'the node is drained'}."
                )
        return list(refusals.values())


def _build_payload(kind: Kind, payload_id: str, asked: Asked) -> Payload:
    if kind is Kind.CONFIG:
        return Config(id=ConfigID(payload_id), spec=asked.spec, data=asked.data)
    return Secret(id=SecretID(payload_id), spec=asked.spec)


def _build_record(
    swarm: Json,
    lists: Lists,
    hosts: Sequence[DockerHost],
    services: Sequence[PlacedService],
    rehearsal: _Rehearsal,
) -> Record:
    nodes_by_id = {node["ID"]: node for node in lists["nodes"]}
    nodes = (
        FormerNode(
            id=host.node_id,
            hostname=name_of(nodes_by_id[host.node_id]),
            login=host.login,
            is_manager=nodes_by_id[host.node_id]["Spec"]["Role"] == "manager",
            availability=nodes_by_id[host.node_id]["Spec"]["Availability"],
            engine_root=host.info["DockerRootDir"],
            address=host.address,
            data_path_address=host.data_path_address,
        )
        for host in hosts
        if host.node_id in nodes_by_id
    )
    former_services = (
        FormerService(
            id=placed.service["ID"],
            name=placed.name,
            image=_slots.get_container_spec(placed.spec).get("Image", ""),
            image_ids=tuple(sorted({slot.image_id for slot in placed.slots} - {""})),
            has_data=placed.has_data,
            excluded_node_ids=rehearsal.list_excluded_nodes(placed.spec),
            is_global="Global" in placed.spec["Mode"],
        )
        for placed in services
    )
    placements = (_slots.plan_placement(placed, placed.service["ID"]) for placed in services)
    endpoints = (service.get("Endpoint") or {} for service in lists["services"])
    ports = (port for endpoint in endpoints for port in endpoint.get("Ports") or ())
    udp_ports = {port.get("PublishedPort", 0) for port in ports if port.get("Protocol") == "udp"}
    return Record(
        swarm_id=swarm["ID"],
        data_path_port=_build_settings(swarm)["DataPathPort"],
        expires_at=min(host.expires_at for host in hosts),
        nodes=tuple(nodes),
        services=tuple(former_services),
        shutdowns={
            host.node_id: _slots.plan_shutdown(host.node_id, host.inventory, services, lists)
            for host in hosts
        },
        placements=tuple(filter(None, placements)),
        running={placed.service["ID"]: placed.count_running() for placed in services},
        udp_ports=tuple(sorted(udp_ports - {0})),
    )


def _indent(heading: str, lines: Iterator[str]) -> list[str]:
    indented = [f"  {line}" for line in lines]
    return [heading, *indented] if indented else []


def _describe_objects(arrival: Arrival, record: Record) -> Iterator[str]:
    yield (
        f"These move with their ids. Nodes: {len(arrival.nodes)}. Services: {len(arrival.services)}. "
        f"Networks: {len(arrival.networks)}. Secrets: {len(arrival.secrets)}. "
        f"Configs: {len(arrival.configs)}."
    )
    for node in record.nodes:
        role = "manager" if node.is_manager else "worker"
        yield f"  {node.login} stays the {role} {node.hostname}, at {node.address}."
    if arrival.secrets and all(node.availability != "active" for node in record.managers):
        yield (
            f"A task reads the secrets, so {record.managers[0].hostname} is active for a moment, and "
            "may start global services."
        )


def _describe_data(services: Sequence[PlacedService], record: Record) -> Iterator[str]:
    hostnames = {node.id: node.hostname for node in record.nodes}
    for placed in services:
        name = placed.name
        if _becomes_sticky(placed):
            host = hostnames.get(placed.slots[0].node_id, "its host")
            yield f"{name} becomes sticky: it stays on {host} with its data, and waits if that dies."
            configs = (placed.spec.get(key) or {} for key in ("UpdateConfig", "RollbackConfig"))
            if any(config.get("Order") == "start-first" for config in configs):
                yield f"{name} gets the order stop-first, so that two tasks never write to its data."
        elif _needs_home(placed):
            yield (
                f"{name} does not become sticky, because container {placed.slots[0].other_writers[0]} "
                "writes to its data too. If its host dies, it starts elsewhere without that data."
            )
        for mount in placed.named_mounts:
            yield (
                f"{name} keeps its anonymous volume at {mount['Target']}, also with a new image, as "
                f"{mount['Source'].removesuffix(REPLICA_SUFFIX)}."
            )


def _describe_losses(
    swarm: Json,
    lists: Lists,
    hosts: Sequence[DockerHost],
    services: Sequence[PlacedService],
    renumbered: Sequence[str],
) -> Iterator[str]:
    images = (
        _slots.get_container_spec(service["Spec"]).get("Image", "") for service in lists["services"]
    )
    if registries := ", ".join(sorted({registry_of(image) for image in images if image})):
        yield (
            f"Registry logins. The images that run are not pulled again. For later ones, run "
            f"`swarmd registry login` for each private registry among these: {registries}."
        )
    for host in hosts:
        for name in _slots.list_overlay_users(host.inventory, lists):
            yield (
                f"The overlay networks of container {name} on {host.login}. It stays stopped: "
                "create it again afterwards."
            )
    for placed in services:
        for path in sorted({path for slot in placed.slots for path in slot.lost_paths}):
            yield (
                f"The anonymous volume of {placed.name} at {path}, which has a driver or options. As "
                "at each restart, the task gets a new one. The former one stays."
            )
    for secret in lists["secrets"]:
        if secret["Spec"].get("Templating"):
            yield f"The template of secret {secret['Spec']['Name']}. It arrives as its tasks see it now."
    for name in renumbered:
        yield f"The subnet that Docker chose for network {name}, because a host uses that range."
    has_external_ca = (swarm["Spec"].get("CAConfig") or {}).get("ExternalCAs")
    advice = " Set the external one again with `swarmd swarm ca`." if has_external_ca else ""
    yield f"The join tokens and the CA. The new swarm makes its own.{advice}"
