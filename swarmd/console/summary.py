"""Reduces the API's lists to the rows that pages show.

Every role sees these rows.  They hold no variables, commands, or data of configs.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

import msgspec

from swarmd.console.client import Json
from swarmd.errors import InvalidArgumentError
from swarmd.model import settings
from swarmd.model.names import NAMESPACE_LABEL, match_stack, short_image, shorten_built_images
from swarmd.model.networking.port_addresses import bracketed
from swarmd.model.routing.routes import ROUTE, option
from swarmd.model.storage.volumes import home_slot
from swarmd.model.task import NOT_READY, TaskState

#: table → id → row
type Tables = dict[str, dict[str, Json]]

_MODES = {"ReplicatedJob": "replicated job", "GlobalJob": "global job"}


class _Part(msgspec.Struct, frozen=True, rename="pascal", gc=False):
    """The base of a task's parts.

    Tasks are many, so only the fields that are shown are decoded.
    """


class _Amounts(_Part, frozen=True):
    nano_cpus: int = msgspec.field(name="NanoCPUs", default=0)
    memory_bytes: int = 0


class _Resources(_Part, frozen=True):
    reservations: _Amounts = _Amounts()


class _Container(_Part, frozen=True):
    image: str = ""


class _Spec(_Part, frozen=True):
    container_spec: _Container = _Container()
    resources: _Resources = _Resources()


class _Status(_Part, frozen=True):
    state: TaskState
    timestamp: str
    err: str = ""
    warnings: tuple[str, ...] = ()


class _Version(_Part, frozen=True):
    index: int


class ListedTask(_Part, frozen=True, kw_only=True):
    """A task in the API's JSON."""

    id: str = msgspec.field(name="ID")
    service_id: str = msgspec.field(name="ServiceID")
    node_id: str = msgspec.field(name="NodeID", default="")
    slot: int = 0
    version: _Version
    created_at: str
    updated_at: str
    spec: _Spec
    status: _Status
    desired_state: TaskState

    @property
    def is_wanted(self) -> bool:
        """Whether the swarm has not asked it to stop."""
        return self.desired_state.rank < TaskState.SHUTDOWN.rank

    @property
    def is_unready(self) -> bool:
        """Whether it should serve, but fails its readiness probe."""
        is_live = self.is_wanted and not self.status.state.is_terminal
        return is_live and self.status.err.startswith(NOT_READY)


def summarize(lists: Mapping[str, Sequence[Json]], tasks: Sequence[ListedTask]) -> Tables:
    """The tables for the API's lists of nodes, services, networks, secrets and configs."""
    by_service = defaultdict(list)
    by_node = defaultdict(list)
    down = {node["ID"] for node in lists["nodes"] if node["Status"]["State"] == "down"}
    for task in tasks:
        by_service[task.service_id].append(task)
        # A node that is down never reports that its tasks have ended.
        if not task.status.state.is_terminal and task.node_id not in down:
            by_node[task.node_id].append(task)
    nodes = {node["ID"]: _node_row(node, by_node[node["ID"]]) for node in lists["nodes"]}
    services = {
        service["ID"]: _service_row(service, by_service[service["ID"]])
        for service in lists["services"]
    }
    return {
        "nodes": nodes,
        "services": services,
        "tasks": {
            task.id: task_row(task)
            for placed in by_node.values()
            for task in placed
            if task.service_id in services
        },
        "networks": {
            network["Id"]: _network_row(network)
            for network in lists["networks"]
            if network["Scope"] == "swarm"
        },
        "secrets": {secret["ID"]: _payload_row(secret) for secret in lists["secrets"]},
        "configs": {config["ID"]: _payload_row(config) for config in lists["configs"]},
    }


def limited(tables: Tables, stacks: Collection[str]) -> Tables:
    """The rows of some stacks, and the nodes without what other stacks have on them."""
    visible = {
        name: {
            key: row for key, row in tables[name].items() if match_stack(stacks, row["stack"] or "")
        }
        for name in ("services", "networks", "secrets", "configs")
    }
    services = visible["services"]
    nodes = tables["nodes"]
    names = {"", *(row["name"].lower() for row in services.values())}

    def node(row: Json) -> Json:
        labels = {
            label: value
            for label, value in row["labels"].items()
            if settings.home_service(label).lower() in names
        }
        return {**row, "labels": labels, "reservedCpus": None, "reservedMemory": None}

    return {
        **visible,
        "nodes": {key: node(row) for key, row in nodes.items()},
        "tasks": {key: row for key, row in tables["tasks"].items() if row["service"] in services},
    }


def delta(before: Tables, after: Tables) -> dict[str, dict[str, Json | None]]:
    """The rows that differ, by table.  A removed row is None."""
    changes = {}
    for name, rows in after.items():
        old = before.get(name, {})
        changed: dict[str, Json | None] = dict.fromkeys(old.keys() - rows.keys())
        changed.update((key, row) for key, row in rows.items() if old.get(key) != row)
        if changed:
            changes[name] = changed
    return changes


def task_row(task: ListedTask) -> Json:
    """What every page knows of a task."""
    is_stopping = not (task.is_wanted or task.status.state.is_terminal)
    return {
        "service": task.service_id,
        "node": task.node_id,
        "slot": task.slot,
        "state": "stopping" if is_stopping else task.status.state.value,
    }


def _node_row(node: Json, tasks: Sequence[ListedTask]) -> Json:
    description = node.get("Description", {})
    manager = node.get("ManagerStatus", {})
    resources = description.get("Resources", {})
    reserved = [task.spec.resources.reservations for task in tasks]
    return {
        "name": description.get("Hostname") or node["ID"],
        "role": "leader" if manager.get("Leader") else node["Spec"]["Role"],
        "state": node["Status"]["State"],
        "unreachable": manager.get("Reachability") == "unreachable",
        "availability": node["Spec"]["Availability"],
        "address": node["Status"].get("Addr", ""),
        "engine": description.get("Engine", {}).get("EngineVersion", ""),
        "labels": node["Spec"].get("Labels") or {},
        "cpus": resources.get("NanoCPUs", 0) / 1e9,
        "memory": resources.get("MemoryBytes", 0),
        "reservedCpus": sum(resources.nano_cpus for resources in reserved) / 1e9,
        "reservedMemory": sum(resources.memory_bytes for resources in reserved),
    }


def _service_row(service: Json, tasks: Sequence[ListedTask]) -> Json:
    spec = service["Spec"]
    counts = service["ServiceStatus"]
    template = spec["TaskTemplate"]
    mode = next(iter(spec["Mode"]))
    container = template["ContainerSpec"]
    endpoint = service.get("Endpoint", {})
    reserved = template.get("Resources", {}).get("Reservations", {})
    limits = template.get("Resources", {}).get("Limits", {})
    networks = {network["Target"] for network in template.get("Networks", ())}
    networks.update(address["NetworkID"] for address in endpoint.get("VirtualIPs", ()))
    return {
        **_name_and_stack(spec),
        "created": service["CreatedAt"],
        "image": shorten_built_images(container["Image"]).partition("@")[0],
        "mode": _MODES.get(mode, mode.lower()),
        **_describe_automation(spec.get("Labels") or {}),
        "missingMetric": counts.get("MissingMetric", ""),
        "running": counts["RunningTasks"],
        "desired": counts["DesiredTasks"],
        "completed": counts.get("CompletedTasks", 0),
        "jobState": _job_state(counts, tasks) if "JobStatus" in service else "",
        "lastRun": service.get("JobStatus", {}).get("LastExecution"),
        "update": service.get("UpdateStatus"),
        "canaryShare": counts.get("CanaryShare"),
        "steering": _list_steering_verbs(
            service.get("UpdateStatus") or {}, "CanaryShare" in counts
        ),
        "canRollBack": "PreviousSpec" in service,
        "rollbackTarget": _describe_rollback(spec, service.get("PreviousSpec")),
        "dataOwner": counts.get("DataOwner") or _find_data_owner(spec),
        "ports": [
            _format_port(port, address)
            for port in endpoint.get("Ports", ())
            for address in port.get("HostIPs") or ("",)
        ],
        **_describe_reach(spec, endpoint, tasks),
        "reservedCpus": reserved.get("NanoCPUs", 0) / 1e9,
        "reservedMemory": reserved.get("MemoryBytes", 0),
        "limitCpus": limits.get("NanoCPUs", 0) / 1e9,
        "limitMemory": limits.get("MemoryBytes", 0),
        "networks": sorted(networks),
        "secrets": [secret["SecretName"] for secret in container.get("Secrets", ())],
        "configs": [config["ConfigName"] for config in container.get("Configs", ())],
        # Tells the service's page when to reload its details.
        "stamp": [service["Version"]["Index"], sum(task.version.index for task in tasks)],
    }


def _format_port(port: Json, address: str) -> str:
    prefix = f"{bracketed(address)}:" if address else ""
    published = port.get("PublishedPort", "*")
    return f"{prefix}{published}→{port.get('TargetPort', '')}/{port['Protocol']}"


def _describe_reach(spec: Json, endpoint: Json, tasks: Sequence[ListedTask]) -> Json:
    """Where visitors find a service, and whether it has ended by itself, as a migration does."""
    newest = max(tasks, key=lambda task: task.created_at, default=None)
    try:
        routes = option(spec.get("Labels") or {}, ROUTE) or ()
    except InvalidArgumentError:  # The label was stored before swarmd gave it a meaning.
        routes = ()
    return {
        "routes": [route.address for route in routes],
        "published": [port for port in endpoint.get("Ports", ()) if port.get("PublishedPort")],
        "hasCompleted": newest is not None and newest.status.state is TaskState.COMPLETE,
    }


def _describe_rollback(spec: Json, previous: Json | None) -> str:
    """What a rollback returns to, in words that can follow "Roll back to"."""
    if previous is None:
        return ""
    template = spec["TaskTemplate"]
    old_template = previous["TaskTemplate"]
    image = template["ContainerSpec"]["Image"]
    old_image = old_template["ContainerSpec"]["Image"]
    if image != old_image:
        name = short_image(old_image)
        return f"the previous {name}" if name == short_image(image) else name
    replicas = previous["Mode"].get("Replicated", {}).get("Replicas")
    if template == old_template and spec["Mode"] != previous["Mode"] and replicas is not None:
        return f"{replicas} {'replica' if replicas == 1 else 'replicas'}"
    return "the previous settings"


def _find_data_owner(spec: Json) -> str:
    """The service under whose name a sticky service's data is kept; empty for other services."""
    labels = spec.get("Labels") or {}
    if not settings.is_sticky(labels):
        return ""
    owner, _ = home_slot(labels, spec["Name"], 1)
    return owner


def _job_state(counts: Json, tasks: Sequence[ListedTask]) -> str:
    """The state of a job's newest run."""
    if state := counts.get("JobState"):
        return str(state)
    if counts["RunningTasks"]:
        return "running"
    if any(task.is_wanted and not task.status.state.is_terminal for task in tasks):
        return "waiting"
    return "complete" if counts.get("CompletedTasks") else "no tasks"


def _has_failed(update: Json) -> bool:
    """Whether an update was paused by a failure.

    An update that only waits for a user has a paused state too, but it also has "Awaits".
    """
    return update.get("State", "").endswith("paused") and "Awaits" not in update


def _list_steering_verbs(update: Json, is_canary: bool) -> list[str]:
    """List the verbs that apply to an update.

    A waiting canary can be paused only to hold back its verdict.
    """
    state = update.get("State")
    awaits = update.get("Awaits")
    has_failed = _has_failed(update)
    is_judged = awaits == "promotion" and "Trial" in update
    applies = {
        "promote": is_canary and not has_failed,
        "pause": state in ("updating", "rollback_started") or is_judged,
        "resume": has_failed or awaits == "resume",
        "abort": is_canary or state in ("updating", "paused"),
    }
    return [verb for verb, is_offered in applies.items() if is_offered]


def _describe_automation(labels: Mapping[str, str]) -> Json:
    limits = f"{labels.get(settings.MIN) or 1} to {labels.get(settings.MAX)}"
    schedule = labels.get(settings.SCHEDULE)
    zone = labels.get(settings.TIME_ZONE) or "UTC"
    return {
        "limits": limits if settings.is_autoscaled(labels) else "",
        "schedule": f"{schedule} ({zone})" if schedule else "",
    }


def _name_and_stack(spec: Json) -> Json:
    return {"name": spec["Name"], "stack": (spec.get("Labels") or {}).get(NAMESPACE_LABEL, "")}


def _network_row(network: Json) -> Json:
    flags = [key.lower() for key in ("Ingress", "Internal", "Attachable") if network.get(key)]
    return {
        **_name_and_stack(network),
        "driver": network["Driver"],
        "subnets": [config.get("Subnet", "") for config in network["IPAM"].get("Config") or ()],
        "flags": flags + (["encrypted"] if "encrypted" in (network.get("Options") or {}) else []),
    }


def _payload_row(payload: Json) -> Json:
    return {**_name_and_stack(payload["Spec"]), "updated": payload["UpdatedAt"]}
