"""Shows specs as Compose keys with text values.  Pure.

Each key, or item of a list, maps to a text; two specs are compared through these tables.  Fields
without a rule below appear under their own names, so no difference is lost.  Secrets and configs
appear by name and revision, never by content.
"""

import itertools
import json
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from swarmd.lib.golang import duration_text, number_text, size_text
from swarmd.model.history import NetworkSummary, NodeSummary, PayloadSummary
from swarmd.model.network import Network
from swarmd.model.networking.port_addresses import HOST_IP, bracketed, from_label
from swarmd.model.node import Node
from swarmd.model.payload import Payload
from swarmd.model.spec import (
    ContainerSpec,
    EndpointSpec,
    Replicated,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from swarmd.model.storage.folders import STORE_SUFFIX, is_store, make_store_target
from swarmd.store.view import View
from swarmd.wire.codec import to_docker
from swarmd.wire.service import with_defaults

#: Texts by key and item.  The item is empty unless the key holds a list.
type Fields = Mapping[tuple[str, str], str]
type _FieldEntries = Iterator[tuple[tuple[str, str], str]]

_NANO = 1e9
#: At least this many consecutive ports are shown as a range.
_MIN_RANGE_PORTS = 10
#: The prefix of the labels that `stack deploy` adds for its own use.
_STACK_LABEL_PREFIX = "com.docker.stack."
_WORD_BOUNDARY = re.compile(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])")
_ADDED_BY_CLIENTS = frozenset({"TaskTemplate.Runtime", "TaskTemplate.Placement.Platforms", "Name"})


def of_spec(view: View, spec: ServiceSpec) -> Fields:
    """The fields of a service spec, with defaults filled in."""
    document = to_docker(with_defaults(spec))
    if spec.ports:
        endpoint = document["EndpointSpec"]
        endpoint["Ports"] = from_label(endpoint["Ports"], spec.labels)
    return dict(_walk(view, document, "", ""))


def of_node(node: Node | NodeSummary) -> Fields:
    """The fields of a node that an operator sets: role, availability and labels."""
    spec = node.spec
    return {
        ("role", ""): spec.role.value,
        ("availability", ""): spec.availability.value,
        **{(f"labels.{key}", ""): value for key, value in spec.labels.items()},
    }


def of_network(network: Network | NetworkSummary) -> Fields:
    """The fields of a network, all immutable: driver, options and subnets."""
    spec = network.spec
    options = {(f"driver_opts.{key}", ""): value for key, value in spec.options.items()}
    subnets = {("subnet", config.subnet): "" for config in spec.ipam_configs if config.subnet}
    return {("driver", ""): spec.driver, **options, **subnets}


def of_payload(payload: Payload | PayloadSummary) -> Fields:
    """The fields of a secret or config: revision, template driver, generator and labels."""
    labels = dict(_labels("labels", payload.spec.labels))
    templating = payload.spec.templating
    driver = {("template_driver", ""): templating.name} if templating else {}
    generator = {("generator", ""): payload.spec.generator} if payload.spec.generator else {}
    return {("content", ""): f"revision {payload.revision}", **driver, **generator, **labels}


def get_text(of: Fields, key: tuple[str, str]) -> str | None:
    """A field's text, or None if absent.  For an item of a list, that is the item."""
    if key not in of:
        return None
    _name, item = key
    return item or of[key]


def _walk(view: View, value: Any, path: str, key: str) -> _FieldEntries:
    """Yield the fields below a path of a spec in Docker's JSON.  `key` is its Compose name."""
    if path in _ADDED_BY_CLIENTS or value in (None, "", [], {}):
        return
    if path in _FILES:
        yield from _files(view, value, key)
    elif path in _RULES:
        yield from _RULES[path](key, value)
    elif path == "TaskTemplate.Networks":
        yield from _networks(view, value)
    elif isinstance(value, dict):
        for name, part in value.items():
            child_path = f"{path}.{name}" if path else name
            yield from _walk(view, part, child_path, _KEYS.get(child_path, _child_key(key, name)))
    elif isinstance(value, list | tuple):
        for item in value:
            yield (key, _format_value(item)), ""
    else:
        yield (key, ""), _format_value(value)


def _child_key(key: str, name: str) -> str:
    """`Limits` in `deploy.resources` → `deploy.resources.limits`."""
    word = _WORD_BOUNDARY.sub("_", name).lower()
    return f"{key}.{word}" if key else word


def _format_value(value: Any) -> str:
    match value:
        case bool():
            return "true" if value else "false"
        case str():
            return str(value)
        case int() | float():
            return number_text(value)
        case _:
            return json.dumps(value, ensure_ascii=False)


# ---- rules for the fields that Compose writes in another form


def _labels(key: str, value: Mapping[str, str]) -> _FieldEntries:
    for name, text in value.items():
        if not name.startswith(_STACK_LABEL_PREFIX):
            yield (f"{key}.{name}", ""), text


def _environment(key: str, value: list[str]) -> _FieldEntries:
    for line in value:
        name, _, text = line.partition("=")
        yield (f"{key}.{name}", ""), text


def _single_value_rule(text: Callable[[Any], str]) -> Callable[[str, Any], _FieldEntries]:
    """Make a rule that formats a single value with `text`."""

    def rule(key: str, value: Any) -> _FieldEntries:
        yield (key, ""), text(value)

    return rule


def _format_command(value: list[str]) -> str:
    """A command as people type it."""
    return " ".join(map(_quote_word, value))


def _quote_word(word: str) -> str:
    unused_quotes = [mark for mark in "'\"" if mark not in word]
    if shlex.quote(word) == word:
        return word
    return f"{unused_quotes[0]}{word}{unused_quotes[0]}" if unused_quotes else shlex.quote(word)


def _if_true(key: str, value: bool) -> _FieldEntries:
    if value:
        yield (key, ""), "true"


def _mode(_key: str, value: Mapping[str, Any]) -> _FieldEntries:
    for name, parts in value.items():
        yield ("deploy.mode", ""), _WORD_BOUNDARY.sub("-", name).lower()
        if name in ("Replicated", "ReplicatedJob"):
            count = parts.get("Replicas", parts.get("TotalCompletions", 1))
            yield ("deploy.replicas", ""), str(count)
        if "MaxConcurrent" in parts:
            yield ("deploy.max_concurrent", ""), str(parts["MaxConcurrent"])


def _ports(key: str, value: list[dict[str, Any]]) -> _FieldEntries:
    """One item for each port, or for a wide range of them."""
    targets_by_group: dict[tuple[str, str, int | None], set[int]] = {}
    for port in value:
        published = port.get("PublishedPort", 0)
        target = port.get("TargetPort", 0)
        mode = " (mode: host)" if port.get("PublishMode") == "host" else ""
        suffix = f"/{port.get('Protocol') or 'tcp'}{mode}"
        # Ports can form a range only if their published numbers differ equally from their targets.
        offset = published - target if published else None
        group = port.get(HOST_IP, ""), suffix, offset
        targets_by_group.setdefault(group, set()).add(target)
    for (address, suffix, offset), targets in targets_by_group.items():
        for first, last in _ranges(targets):
            text = _format_range(first, last)
            if offset is not None:
                text = f"{_format_range(first + offset, last + offset)}:{text}"
            if address:
                text = f"{bracketed(address)}:{':' if offset is None else ''}{text}"
            yield (key, text + suffix), ""


def _ranges(numbers: set[int]) -> Iterator[tuple[int, int]]:
    """Yield the first and last number of each wide range, and any other number as both."""
    for first in sorted(number for number in numbers if number - 1 not in numbers):
        end = next(number for number in itertools.count(first) if number not in numbers)
        if end - first >= _MIN_RANGE_PORTS:
            yield first, end - 1
        else:
            yield from ((number, number) for number in range(first, end))


def _format_range(first: int, last: int) -> str:
    return f"{first}-{last}" if last > first else str(first)


def _mounts(key: str, value: list[dict[str, Any]]) -> _FieldEntries:
    """Yield each mount in the short syntax, followed by the options that this syntax lacks."""
    for mount in value:
        source = mount.get("Source", "")
        target = mount.get("Target", "")
        kind = mount.get("Type") or "volume"
        parts = [source or kind, target, *(["ro"] if mount.get("ReadOnly") else [])]
        options = {
            name: _omit_stack_labels(part)
            for name, part in mount.items()
            if name not in ("Type", "Source", "Target", "ReadOnly") and _has_own_options(part)
        }
        volume = source.removesuffix(STORE_SUFFIX)
        version = target.rpartition("/")[2]
        is_version = is_store(source) and parts[1:] == [make_store_target(volume, version), "ro"]
        if is_version and options == {"VolumeOptions": {"NoCopy": True}}:
            yield (f"files.{volume}", ""), f"version {version}"
        else:
            options_text = f" {_format_value(options)}" if options else ""
            yield (f"{key}.{target}", ""), ":".join(parts) + options_text


def _omit_stack_labels(options: Any) -> Any:
    labels = options.get("Labels") if isinstance(options, dict) else None
    if labels and all(name.startswith(_STACK_LABEL_PREFIX) for name in labels):
        return {name: part for name, part in options.items() if name != "Labels"}
    return options


def _has_own_options(options: Any) -> bool:
    """Whether the options hold more than a stack's own label on a volume."""
    if not isinstance(options, dict):
        return bool(options)
    return any(
        _has_own_options(part)
        for name, part in options.items()
        if not name.startswith(_STACK_LABEL_PREFIX)
    )


def _preferences(key: str, value: list[dict[str, Any]]) -> _FieldEntries:
    yield (
        (key, ""),
        ", ".join(
            f"spread: {preference['Spread']['SpreadDescriptor']}"
            for preference in value
            if "Spread" in preference
        ),
    )


def _networks(view: View, value: list[dict[str, Any]]) -> _FieldEntries:
    for attachment in value:
        network = view.network(attachment["Target"])
        name = network.spec.name if network else attachment["Target"]
        options = {
            key: part for key, part in attachment.items() if key not in ("Target", "Aliases")
        }
        aliases = ", ".join(attachment.get("Aliases") or ())
        options_text = f" {_format_value(options)}" if options else ""
        yield (f"networks.{name}", ""), (f"aliases: {aliases}" if aliases else "") + options_text


def _files(view: View, value: list[dict[str, Any]], key: str) -> _FieldEntries:
    """Yield each secret or config with its target, owner, mode and revision."""
    for reference in value:
        noun = "Secret" if "SecretID" in reference or "SecretName" in reference else "Config"
        payload_id = reference.get(f"{noun}ID", "")
        name = reference.get(f"{noun}Name", "")
        payload = view.secret(payload_id) if noun == "Secret" else view.config(payload_id)
        file = reference.get("File") or {}
        owner = f"{file.get('UID', '0')}:{file.get('GID', '0')}"
        parts = [
            file.get("Name", ""),
            *([f"owner {owner}"] if owner != "0:0" else []),
            *([f"mode {file['Mode']:04o}"] if file.get("Mode", 0o444) != 0o444 else []),
            *([f"revision {payload.revision}"] if payload and payload.revision > 1 else []),
        ]
        yield (f"{key}.{name}", ""), ", ".join(filter(None, parts))


_CONTAINER = "TaskTemplate.ContainerSpec"
_RESOURCES = "TaskTemplate.Resources"
_FILES = frozenset({f"{_CONTAINER}.Secrets", f"{_CONTAINER}.Configs"})
#: The Compose keys that are not simply the field's path in lower case.
_KEYS: Mapping[str, str] = {
    "Labels": "deploy.labels",
    "TaskTemplate": "deploy",
    "UpdateConfig": "deploy.update_config",
    "RollbackConfig": "deploy.rollback_config",
    "EndpointSpec": "deploy",
    "EndpointSpec.Mode": "deploy.endpoint_mode",
    "EndpointSpec.Ports": "ports",
    "TaskTemplate.LogDriver": "logging",
    "TaskTemplate.LogDriver.Name": "logging.driver",
    "TaskTemplate.Placement.MaxReplicas": "deploy.placement.max_replicas_per_node",
    _CONTAINER: "",
    f"{_CONTAINER}.Command": "entrypoint",
    f"{_CONTAINER}.Args": "command",
    f"{_CONTAINER}.Env": "environment",
    f"{_CONTAINER}.Dir": "working_dir",
    f"{_CONTAINER}.Groups": "group_add",
    f"{_CONTAINER}.OpenStdin": "stdin_open",
    f"{_CONTAINER}.Mounts": "volumes",
    f"{_CONTAINER}.Hosts": "extra_hosts",
    f"{_CONTAINER}.DNSConfig.Nameservers": "dns",
    f"{_CONTAINER}.DNSConfig.Search": "dns_search",
    f"{_CONTAINER}.DNSConfig.Options": "dns_opt",
    f"{_CONTAINER}.CapabilityAdd": "cap_add",
    f"{_CONTAINER}.CapabilityDrop": "cap_drop",
    **{
        f"{_RESOURCES}.{part}.{name}": f"deploy.resources.{part.lower()}.{key}"
        for part in ("Limits", "Reservations")
        for name, key in (("NanoCPUs", "cpus"), ("MemoryBytes", "memory"))
    },
}
_duration = _single_value_rule(duration_text)
_size = _single_value_rule(size_text)
_cores = _single_value_rule(lambda value: number_text(value / _NANO))
_RULES: Mapping[str, Callable[[str, Any], _FieldEntries]] = {
    "Mode": _mode,
    "Labels": _labels,
    "EndpointSpec.Ports": _ports,
    "TaskTemplate.Placement.Preferences": _preferences,
    f"{_CONTAINER}.Labels": _labels,
    f"{_CONTAINER}.Env": _environment,
    f"{_CONTAINER}.Mounts": _mounts,
    f"{_CONTAINER}.Privileges.NoNewPrivileges": _if_true,
    **dict.fromkeys(
        (f"{_CONTAINER}.Command", f"{_CONTAINER}.Args", f"{_CONTAINER}.Healthcheck.Test"),
        _single_value_rule(_format_command),
    ),
    **dict.fromkeys(
        (
            f"{_CONTAINER}.StopGracePeriod",
            *(
                f"{_CONTAINER}.Healthcheck.{name}"
                for name in ("Interval", "Timeout", "StartPeriod", "StartInterval")
            ),
            "TaskTemplate.RestartPolicy.Delay",
            "TaskTemplate.RestartPolicy.Window",
            *(
                f"{action}Config.{name}"
                for action in ("Update", "Rollback")
                for name in ("Delay", "Monitor")
            ),
        ),
        _duration,
    ),
    **{f"{_RESOURCES}.{part}.NanoCPUs": _cores for part in ("Limits", "Reservations")},
    **{f"{_RESOURCES}.{part}.MemoryBytes": _size for part in ("Limits", "Reservations")},
}

#: Default fields of each kind, which are not shown for a new object.
DEFAULTS: Mapping[str, Fields] = {
    "service": of_spec(
        View(),
        ServiceSpec(
            name="",
            labels={},
            task_template=TaskSpec(
                container_spec=ContainerSpec(init=False, isolation="default"), force_update=0
            ),
            mode=ServiceMode(replicated=Replicated()),
            endpoint_spec=EndpointSpec(mode="vip"),
        ),
    ),
    "network": {("driver", ""): "overlay"},
    "secret": {("content", ""): "revision 1"},
    "config": {("content", ""): "revision 1"},
}
