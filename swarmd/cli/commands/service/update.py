"""Applies the flags of `service update` to a service's spec.  Pure.

Only what was asked for changes.  Lists are sorted where Docker sorts them, so that repeating an
update changes nothing and restarts nothing.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from swarmd.cli.commands.service.spec import (
    HEALTH_FLAGS,
    RESTART_DEFAULTS,
    RESTART_FLAGS,
    SWAP_FLAGS,
    UPDATE_DEFAULTS,
    UPDATE_FLAGS,
    Flags,
    asked,
    with_option_labels,
)
from swarmd.cli.flags.parse import key_values, swarm_hosts
from swarmd.cli.flags.settings import setting_labels
from swarmd.cli.format.tables import Json
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.capabilities import capabilities
from swarmd.model.networking.port_addresses import HOST_IP, from_label, to_label
from swarmd.model.settings import PUBLISH_ON
from swarmd.model.storage.per_slot import expand_per_slot

#: The fields of the container spec that a flag simply replaces, each with its flag.
_REPLACED_FIELDS = {
    "Image": "image",
    "Args": "args",
    "Command": "entrypoint",
    "Dir": "workdir",
    "User": "user",
    "Hostname": "hostname",
    "Init": "init",
    "Isolation": "isolation",
    "TTY": "tty",
    "ReadOnly": "read_only",
    "StopSignal": "stop_signal",
    "StopGracePeriod": "stop_grace_period",
    "OomScoreAdj": "oom_score_adj",
}


def updated_spec(spec: Json, flags: Flags) -> Json:
    """Return the new spec, and leave `spec` as it is.

    Raises:
        InvalidArgumentError: flags contradict each other or the spec.
    """
    new_spec: Json = json.loads(json.dumps(spec))
    template = new_spec["TaskTemplate"]
    container = template.setdefault("ContainerSpec", {})
    container |= asked(flags, _REPLACED_FIELDS)
    new_spec["Labels"] = _merge_labels(new_spec.get("Labels"), flags, "label") | setting_labels(
        "service", flags
    )
    container["Labels"] = with_option_labels(
        _merge_labels(container.get("Labels"), flags, "container_label"), flags
    )
    for change in _CONTAINER_CHANGES:
        change(container, flags)
    for change in _TEMPLATE_CHANGES:
        change(template, flags)
    for change in _SPEC_CHANGES:
        change(new_spec, flags)
    if flags.get("force"):
        template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
    return expand_per_slot(new_spec)


def is_other_flag_given(names: Iterable[str]) -> bool:
    """Whether --rollback would be combined with a flag that it excludes."""
    return any(
        name not in ("rollback", "detach", "quiet", "dry_run", "json", "show_values")
        for name in names
    )


def _merge_labels(labels: Mapping[str, str] | None, flags: Flags, name: str) -> dict[str, str]:
    removed = flags[f"{name}_rm"]
    kept = {key: value for key, value in (labels or {}).items() if key not in removed}
    return {**kept, **key_values(flags[f"{name}_add"])}


def _is_changed(flags: Flags, *names: str) -> bool:
    return any(flags[f"{name}_add"] or flags[f"{name}_rm"] for name in names)


def _update_lists(container: Json, flags: Flags) -> None:
    if _is_changed(flags, "env"):
        container["Env"] = _merge_env(container.get("Env"), flags)
    if _is_changed(flags, "group"):
        container["Groups"] = _merge_sorted(container.get("Groups"), flags, "group")
    if _is_changed(flags, "host"):
        container["Hosts"] = _merge_hosts(container.get("Hosts"), flags)
    if _is_changed(flags, "sysctl"):
        container["Sysctls"] = _merge_labels(container.get("Sysctls"), flags, "sysctl")
    if _is_changed(flags, "ulimit"):
        limits = _merge_by_key(container.get("Ulimits"), flags, "ulimit", lambda item: item["Name"])
        container["Ulimits"] = [limits[name] for name in sorted(limits)]
    if _is_changed(flags, "mount"):
        mounts = _merge_mounts(container.get("Mounts"), flags)
        container["Mounts"] = sorted(
            mounts, key=lambda mount: (mount.get("Source", ""), mount["Target"])
        )


def _merge_env(current: Sequence[str] | None, flags: Flags) -> list[str]:
    removed = flags["env_rm"]
    assignments = {text.partition("=")[0]: text for text in current or ()}
    assignments = {name: text for name, text in assignments.items() if name not in removed}
    assignments |= {text.partition("=")[0]: text for text in flags["env_add"]}
    return list(assignments.values())


def _merge_sorted(current: Sequence[str] | None, flags: Flags, name: str) -> list[str]:
    items = dict.fromkeys([*(current or ()), *flags[f"{name}_add"]])
    return sorted(item for item in items if item not in flags[f"{name}_rm"])


def _merge_by_key(
    current: Sequence[Json] | None, flags: Flags, name: str, key: Callable[[Json], str]
) -> dict[str, Json]:
    items_by_key = {key(item): item for item in current or ()}
    for removed in flags[f"{name}_rm"]:
        items_by_key.pop(removed.partition("=")[0], None)
    return items_by_key | {key(item): item for item in flags[f"{name}_add"]}


def _merge_mounts(current: Sequence[Json] | None, flags: Flags) -> list[Json]:
    added = {mount["Target"]: mount for mount in flags["mount_add"]}
    if len(added) < len(flags["mount_add"]):
        raise InvalidArgumentError("duplicate mount target")
    mounts_by_target = {mount["Target"]: mount for mount in current or ()} | added
    return [mount for target, mount in mounts_by_target.items() if target not in flags["mount_rm"]]


def _merge_hosts(current: Sequence[str] | None, flags: Flags) -> list[str]:
    """Apply --host-rm and --host-add.

    An entry may hold several names for one address, and a removal may name the address too.
    """
    entries: list[str] = []
    for entry in current or ():
        address, *names = entry.split()
        removed_names = [
            host
            for host, _, removed_address in (text.partition(":") for text in flags["host_rm"])
            if removed_address in ("", address)
        ]
        kept_names = [name for name in names if name not in removed_names]
        if kept_names:
            entries.append(" ".join([address, *kept_names]))
    return list(dict.fromkeys([*entries, *swarm_hosts(flags["host_add"])]))


def _update_files(container: Json, flags: Flags) -> None:
    for kind, member in (("secret", "Secrets"), ("config", "Configs")):
        if _is_changed(flags, kind):
            kept = [
                reference
                for reference in container.get(member) or ()
                if reference[f"{kind.capitalize()}Name"] not in flags[f"{kind}_rm"]
            ]
            container[member] = [*kept, *flags[f"{kind}_add"]]
    if (credentials := flags.get("credential_spec")) is not None:
        container.setdefault("Privileges", {})["CredentialSpec"] = credentials or None


def _update_dns(container: Json, flags: Flags) -> None:
    if not _is_changed(flags, "dns", "dns_search", "dns_option"):
        return
    current = container.get("DNSConfig") or {}
    members = (("Nameservers", "dns"), ("Search", "dns_search"), ("Options", "dns_option"))
    container["DNSConfig"] = {
        member: _merge_sorted(current.get(member), flags, name) for member, name in members
    }


def _update_health(container: Json, flags: Flags) -> None:
    given_fields = asked(flags, HEALTH_FLAGS)
    command = flags.get("health_cmd")
    if flags.get("no_healthcheck"):
        if given_fields or command is not None:
            raise InvalidArgumentError("--no-healthcheck conflicts with --health-* options")
        container["Healthcheck"] = {"Test": ["NONE"]}
        return
    if not given_fields and command is None:
        return
    check = {**(container.get("Healthcheck") or {}), **given_fields}
    if check.get("Test") == ["NONE"]:
        del check["Test"]
    if command is not None:
        check["Test"] = ["CMD-SHELL", command] if command else None
    container["Healthcheck"] = check


def _update_capabilities(container: Json, flags: Flags) -> None:
    """Apply --cap-add and --cap-drop.  Adding a dropped capability only undoes that, and vice versa."""
    to_add = capabilities(flags["cap_add"])
    to_drop = capabilities(flags["cap_drop"])
    if not to_add and not to_drop:
        return
    added = set() if "RESET" in to_add else set(container.get("CapabilityAdd") or ())
    dropped = set() if "RESET" in to_drop else set(container.get("CapabilityDrop") or ())
    for name in to_drop:
        if name in ("RESET", *to_add):
            continue
        if name in added:
            added.discard(name)
        else:
            dropped.add(name)
    for name in to_add:
        if name == "RESET":
            continue
        if name in dropped:
            dropped.discard(name)
        else:
            added.add(name)
    container["CapabilityAdd"] = ["ALL"] if "ALL" in added else sorted(added)
    container["CapabilityDrop"] = ["ALL"] if "ALL" in dropped else sorted(dropped)


def _update_resources(template: Json, flags: Flags) -> None:
    limits = asked(
        flags, {"NanoCPUs": "limit_cpu", "MemoryBytes": "limit_memory", "Pids": "limit_pids"}
    )
    reserved = asked(flags, {"NanoCPUs": "reserve_cpu", "MemoryBytes": "reserve_memory"})
    swap = asked(flags, SWAP_FLAGS)
    if not (limits or reserved or swap or _is_changed(flags, "generic_resource")):
        return
    resources = {**(template.get("Resources") or {}), **swap}
    if limits.get("MemoryBytes") == 0 and "SwapBytes" not in swap:
        resources.pop("SwapBytes", None)  # Swap needs a memory limit.
    resources["Limits"] = {**(resources.get("Limits") or {}), **limits}
    reservations = {**(resources.get("Reservations") or {}), **reserved}
    if _is_changed(flags, "generic_resource"):
        current = reservations.get("GenericResources")
        reservations["GenericResources"] = _merge_generic_resources(current, flags)
    template["Resources"] = {**resources, "Reservations": reservations}


def _merge_generic_resources(current: Sequence[Json] | None, flags: Flags) -> list[Json]:
    """Apply the flags, keeping one count per kind and the units that API clients reserved by name."""
    resources = {
        _kind_and_unit(item): item for item in [*(current or ()), *flags["generic_resource_add"]]
    }
    for kind in flags["generic_resource_rm"]:
        removed = [key for key in resources if key[0] == kind]
        if not removed:
            raise InvalidArgumentError(f"could not find generic-resource `{kind}` to remove it")
        for key in removed:
            del resources[key]
    return [resources[key] for key in sorted(resources)]


def _kind_and_unit(item: Json) -> tuple[str, str]:
    named = item.get("NamedResourceSpec")
    return (named["Kind"], named["Value"]) if named else (item["DiscreteResourceSpec"]["Kind"], "")


def _update_placement(template: Json, flags: Flags) -> None:
    placement = {**(template.get("Placement") or {})}
    placement |= asked(flags, {"MaxReplicas": "replicas_max_per_node"})
    if _is_changed(flags, "constraint"):
        placement["Constraints"] = _merge_sorted(placement.get("Constraints"), flags, "constraint")
    if _is_changed(flags, "placement_pref"):
        removed = flags["placement_pref_rm"]
        kept = [item for item in placement.get("Preferences") or () if item not in removed]
        placement["Preferences"] = [*kept, *flags["placement_pref_add"]]
    template["Placement"] = placement


def _update_restart(template: Json, flags: Flags) -> None:
    given_fields = asked(flags, RESTART_FLAGS)
    if given_fields:
        template["RestartPolicy"] = {
            **(template.get("RestartPolicy") or RESTART_DEFAULTS),
            **given_fields,
        }


def _update_log_driver(template: Json, flags: Flags) -> None:
    if flags.get("log_driver"):
        template["LogDriver"] = {
            "Name": flags["log_driver"],
            "Options": key_values(flags["log_opt"]),
        }


def _update_networks(spec: Json, flags: Flags) -> None:
    if not _is_changed(flags, "network"):
        return
    template = spec["TaskTemplate"]
    current = template.get("Networks") or spec.pop("Networks", None) or ()
    networks = {
        item["Target"]: item for item in current if item["Target"] not in flags["network_rm"]
    }
    for network in flags["network_add"]:
        if network["Target"] in networks:
            raise InvalidArgumentError(
                f"service is already attached to network {network['Target']}"
            )
        networks[network["Target"]] = network
    template["Networks"] = [networks[target] for target in sorted(networks)]


def _update_mode(spec: Json, flags: Flags) -> None:
    """Apply --replicas and --max-concurrent.  Docker accepts the latter here, but ignores it."""
    replicas = flags.get("replicas")
    concurrent = flags.get("max_concurrent")
    mode = spec["Mode"]
    if concurrent is not None:
        if "ReplicatedJob" not in mode:
            raise InvalidArgumentError("max-concurrent can only be used with replicated-job mode")
        mode["ReplicatedJob"] = {**mode["ReplicatedJob"], "MaxConcurrent": concurrent}
    if replicas is None:
        return
    if "Replicated" not in mode:
        raise InvalidArgumentError("replicas can only be used with replicated mode")
    mode["Replicated"] = {**(mode["Replicated"] or {}), "Replicas": replicas}


def _update_policies(spec: Json, flags: Flags) -> None:
    for member, prefix in (("UpdateConfig", "update_"), ("RollbackConfig", "rollback_")):
        given_fields = asked(flags, {key: prefix + flag for key, flag in UPDATE_FLAGS.items()})
        if given_fields:
            spec[member] = {**(spec.get(member) or UPDATE_DEFAULTS), **given_fields}


def _update_endpoint(spec: Json, flags: Flags) -> None:
    endpoint = {**(spec.get("EndpointSpec") or {})}
    endpoint |= asked(flags, {"Mode": "endpoint_mode"})
    if _is_changed(flags, "publish"):
        ports = _merge_ports(from_label(endpoint.get("Ports") or (), spec["Labels"]), flags)
        spec["Labels"].pop(PUBLISH_ON, None)
        endpoint["Ports"], publish_labels = to_label(
            ports, key_values(flags["label_add"]).get(PUBLISH_ON, "")
        )
        spec["Labels"] |= publish_labels
    spec["EndpointSpec"] = endpoint


def _merge_ports(current: Sequence[Json], flags: Flags) -> list[Json]:
    """Apply --publish-rm and --publish-add.  `current` has a port once for each of its addresses."""
    removed = [
        port
        for ports in flags["publish_rm"]
        for named_port in ports
        for port in _match_ports(named_port, current)
    ]
    current_keys = set(map(_port_key, current))
    added = [port for ports in flags["publish_add"] for port in ports]
    # Adding a port with an address replaces the same port on all addresses.
    replaced_keys = {_port_key({**port, HOST_IP: ""}) for port in added if HOST_IP in port}
    kept = [
        port for port in current if _port_key(port) not in replaced_keys and port not in removed
    ]
    new_ports = [port for port in added if _port_key(port) not in current_keys]
    return sorted([*kept, *new_ports], key=_port_key)


def _match_ports(removed: Json, current: Sequence[Json]) -> list[Json]:
    """Return the ports that `removed` names exactly, or else all with its target, as Docker does."""
    matching_ports = [port for port in current if _is_removed_by(removed, port)]
    number = removed.get("PublishedPort")
    exact_matches = [
        port for port in matching_ports if number and port.get("PublishedPort") == number
    ]
    return exact_matches or matching_ports


def list_port_warnings(spec: Json, flags: Flags) -> Iterator[str]:
    """Yield a warning for each --publish-rm port that the service does not publish in that form."""
    if not flags["publish_rm"]:
        return
    ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
    current = from_label(ports, spec.get("Labels") or {})
    for removed in (port for ports in flags["publish_rm"] for port in ports):
        matching_ports = _match_ports(removed, current)
        number = removed.get("PublishedPort")
        problem = f"--publish-rm {_format_port(removed)} matches no published port"
        if not matching_ports:
            choices = " or ".join(map(_format_port, current))
            yield f"{problem}, and removes nothing. " + (
                f"Name one of the service's: {choices}" if choices else "The service has none"
            )
        elif number and matching_ports[0].get("PublishedPort") != number:
            others = " and ".join(map(_format_port, matching_ports))
            yield f"{problem}, so it removes those with that target, as Docker does: {others}"


def _format_port(port: Json) -> str:
    """Format a port in the syntax of the flags."""
    protocol, target, mode = _port_target(port)
    number = port.get("PublishedPort")
    if mode == "ingress" and HOST_IP not in port:
        text = f"{target}/{protocol}".removesuffix("/tcp")
        return f"{number}:{text}" if number else text
    fields = {
        "published": number,
        "target": target,
        "protocol": protocol,
        "mode": mode,
        "host_ip": port.get(HOST_IP),
    }
    return ",".join(f"{key}={value}" for key, value in fields.items() if value)


def _is_removed_by(removed: Json, port: Json) -> bool:
    """Whether `port` has the target of `removed` and, if both have an address, the same one."""
    has_other_address = HOST_IP in removed and HOST_IP in port and removed[HOST_IP] != port[HOST_IP]
    return _port_target(removed) == _port_target(port) and not has_other_address


def _port_target(port: Json) -> tuple[str, int, str]:
    return port.get("Protocol", "tcp"), port["TargetPort"], port.get("PublishMode", "ingress")


def _port_key(port: Json) -> str:
    protocol, target, mode = _port_target(port)
    return f"{port.get('PublishedPort', 0)}:{target}/{protocol}/{mode} {port.get(HOST_IP, '')}"


#: A function that applies the given flags to one part of the spec, in place.
_Change = Callable[[Json, Flags], None]
_CONTAINER_CHANGES: tuple[_Change, ...] = (
    _update_lists,
    _update_files,
    _update_dns,
    _update_health,
    _update_capabilities,
)
_TEMPLATE_CHANGES: tuple[_Change, ...] = (
    _update_resources,
    _update_placement,
    _update_restart,
    _update_log_driver,
)
_SPEC_CHANGES: tuple[_Change, ...] = (
    _update_networks,
    _update_mode,
    _update_policies,
    _update_endpoint,
)
