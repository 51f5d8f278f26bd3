"""`inspect --pretty`: prepares the API's JSON for Docker's own templates.

The templates are docker/cli's (service/formatter.go, node/formatter.go), so the output is
identical, down to the tabs.  Where those call methods of Go structs, these read plain values.
"""

from collections.abc import Callable, Mapping, Sequence

from swarmd.cli.format.pretty_templates import NODE, SERVICE
from swarmd.cli.format.tables import (
    Json,
    age,
    capitalized,
    go_time,
    utc_now,
)
from swarmd.cli.format.template import parse
from swarmd.lib.golang import duration_text, size_text
from swarmd.lib.printable import in_lines, in_values, one_line

_NANO = 1e9


def pretty_node(node: Json) -> str:
    """Format a node as `inspect --pretty` prints it."""
    tls_info = _tls_info(node.get("Description", {}).get("TLSInfo"))
    node = in_values(node)
    description = node.get("Description", {})
    status = node.get("Status", {})
    engine = description.get("Engine", {})
    resources = description.get("Resources", {})
    manager = node.get("ManagerStatus") or {}
    memory = resources.get("MemoryBytes", 0)
    view: Json = {
        "ID": node["ID"],
        "Name": node["Spec"].get("Name"),
        "Labels": node["Spec"].get("Labels"),
        "Hostname": description.get("Hostname", ""),
        "CreatedAt": capitalized(go_time(node.get("CreatedAt", ""))),
        "StatusState": capitalized(status.get("State", "")),
        "StatusMessage": capitalized(status.get("Message", "")),
        "SpecAvailability": capitalized(node["Spec"].get("Availability", "")),
        "StatusAddr": status.get("Addr"),
        "Manager": manager,
        "ManagerReachability": capitalized(manager.get("Reachability", "")),
        "Platform": {"OS": "", "Architecture": "", **description.get("Platform", {})},
        "CPUs": int(resources.get("NanoCPUs", 0) / _NANO),
        "Memory": size_text(memory) if memory else "",
        "Plugins": _plugins(engine.get("Plugins") or []),
        "EngineVersion": engine.get("EngineVersion", ""),
        "EngineLabels": engine.get("Labels"),
        "TLSInfo": tls_info,
    }
    return parse(NODE).render(view) + "\n"


def _tls_info(info: Json | None) -> Json | None:
    """Escape control characters in the TLS info, but keep a certificate's line breaks."""
    if info is None:
        return None
    return {name: "\n".join(map(one_line, text.split("\n"))) for name, text in info.items()}


def _plugins(plugins: Sequence[Json]) -> Mapping[str, str]:
    names_by_type: dict[str, list[str]] = {}
    for plugin in plugins:
        names_by_type.setdefault(plugin["Type"], []).append(plugin["Name"])
    return {kind: ", ".join(names) for kind, names in names_by_type.items()}


def pretty_service(service: Json, network_name: Callable[[str], str]) -> str:
    """Format a service for `inspect --pretty`.  `network_name` maps a network's id to its name."""
    service = in_values(service, in_lines)  # a command may have several lines
    spec = service["Spec"]
    template = spec["TaskTemplate"]
    container = template.get("ContainerSpec") or {}
    placement = template.get("Placement") or {}
    view: Json = {
        "ID": service["ID"],
        "Name": spec["Name"],
        "Labels": spec.get("Labels"),
        "Mode": spec["Mode"],
        "IsGlobal": "Global" in spec["Mode"],
        "IsReplicated": "Replicated" in spec["Mode"],
        "HasReplicas": (spec["Mode"].get("Replicated") or {}).get("Replicas") is not None,
        "UpdateStatus": _update_status(service.get("UpdateStatus")),
        "Constraints": placement.get("Constraints"),
        "Preferences": [
            "spread=" + item["Spread"]["SpreadDescriptor"]
            for item in placement.get("Preferences") or ()
        ],
        "MaxReplicas": placement.get("MaxReplicas"),
        "UpdateConfig": _policy(spec.get("UpdateConfig")),
        "RollbackConfig": _policy(spec.get("RollbackConfig")),
        "Container": container,
        "HasInit": container.get("Init") is not None,
        "CapabilityAdd": ", ".join(container.get("CapabilityAdd") or ()),
        "CapabilityDrop": ", ".join(container.get("CapabilityDrop") or ()),
        "Ulimits": {
            item["Name"]: f"{item.get('Soft', 0)}:{item.get('Hard', 0)}"
            for item in container.get("Ulimits") or ()
        },
        "Mounts": [
            {"Source": "", "ReadOnly": False, **mount} for mount in container.get("Mounts") or ()
        ],
        "HasLogDriver": template.get("LogDriver") is not None,
        "LogDriver": template.get("LogDriver"),
        **_resources(template.get("Resources")),
        "Networks": [network_name(item["Target"]) for item in template.get("Networks") or ()],
        "EndpointMode": (spec.get("EndpointSpec") or {}).get("Mode", ""),
        "Ports": [
            {"PublishedPort": 0, **port, "HostIPs": ", ".join(port.get("HostIPs") or ())}
            for port in (service.get("Endpoint") or {}).get("Ports") or ()
        ],
        "Healthcheck": _healthcheck(container.get("Healthcheck")),
    }
    return parse(SERVICE).render(view) + "\n"


def _update_status(status: Json | None) -> Json | None:
    if not status or not status.get("State"):
        return None
    now = utc_now()
    view = {"Message": "", **status}
    for moment in ("StartedAt", "CompletedAt"):
        if status.get(moment):
            view[moment] = age(status[moment], now)
    if status["State"] != "completed":
        view.pop("CompletedAt", None)
    return view


def _policy(policy: Json | None) -> Json | None:
    if policy is None:
        return None
    durations = {
        name: duration_text(policy.get(name, 0))
        for name in ("Delay", "Monitor")
        if policy.get(name)
    }
    return {"MaxFailureRatio": 0, "FailureAction": "", "Order": "", **policy, **durations}


def _resources(resources: Json | None) -> Json:
    limits = (resources or {}).get("Limits") or {}
    reservations = (resources or {}).get("Reservations") or {}
    return {
        "HasResources": resources is not None,
        "Reservations": _shown_resources(reservations),
        "Limits": _shown_resources(limits),
        "Pids": limits.get("Pids", 0),
    }


def _shown_resources(resources: Json) -> Json:
    shown: Json = {}
    if resources.get("NanoCPUs"):
        shown["CPU"] = resources["NanoCPUs"] / _NANO
    if resources.get("MemoryBytes"):
        shown["Memory"] = size_text(resources["MemoryBytes"])
    return shown or ({"Pids": resources["Pids"]} if resources.get("Pids") else {})


def _healthcheck(check: Json | None) -> Json | None:
    if check is None:
        return None
    times = {
        name: duration_text(check.get(name, 0)) for name in ("Interval", "StartPeriod", "Timeout")
    }
    return {"Retries": 0, **check, **times}
