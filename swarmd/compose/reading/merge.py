"""Merges Compose files: later ones add to and override earlier ones.

A stack follows Docker's rules.  A scalar replaces the earlier one.  The exception is a zero value
that Docker cannot tell from an absent one: such a value was already dropped when its file was read.
Mappings are merged, and lists are appended.  Outside `services`, a later entry replaces the earlier
one of the same name.

Within a service there are exceptions.  A port replaces an earlier port with the same published
port.  A mount replaces a mount with the same target, and a secret or config replaces one with the
same source.  Each of these lists is then sorted by that value.  Commands, the health check's test,
ulimits and a network's aliases replace the earlier value.  Logging options are merged only for the
same driver.

Two of Docker's quirks are not copied: it appends the health check's test, and it treats `53/tcp`
and `53/udp` as the same port.

Compose's rules differ.  A zero replaces the earlier value too.  Lists keep their order, and have
each entry once.  Two ports are the same only if their address, ports and protocol are, and secrets,
configs and devices are the same if their targets are.  Aliases and hooks are appended.  Entries
outside `services` are merged like services.
"""

from collections.abc import Callable, Mapping, Sequence

from swarmd.compose.reading.document import Json, Path
from swarmd.model.networking.port_addresses import ALL_ADDRESSES

type Section = Mapping[str, Json]
type _Key = Callable[[Section], tuple[str | int, ...]]


def merge(files: Sequence[Section], *, is_compose: bool = False) -> dict[str, Json]:
    """Merge one or more files in normal form; later ones override earlier ones."""
    merged = dict(files[0])
    for override in files[1:]:
        for key, value in override.items():
            merge_stack_entry = merge_service if key == "services" else _replace
            merge_entry = _merge_compose_mapping if is_compose else merge_stack_entry
            earlier = merged.get(key)
            if isinstance(earlier, dict) and isinstance(value, dict):
                merged[key] = _merge_entries(earlier, value, merge_entry)
            else:
                merged[key] = value
    return merged


def erased(values: Json, path: Path) -> Json:
    """Return a file's values without the entry at `path`, which may be a `KEY=value` item of a list."""
    name = path[0]
    rest = path[1:]
    if isinstance(values, dict):
        if name not in values:
            return values
        if rest:
            return {**values, name: erased(values[name], rest)}
        return {key: value for key, value in values.items() if key != name}
    if isinstance(values, list) and not rest:
        return [item for item in values if str(item).partition("=")[0] != name]
    return values


def _merge_entries(
    base: Section, override: Section, merge_entry: Callable[[Section, Section], Section]
) -> dict[str, Json]:
    """Merge two sections entry by entry, and sort the result by name."""
    merged = {**base, **override}
    for name in base:
        earlier = base[name]
        later = override.get(name)
        if isinstance(earlier, dict) and isinstance(later, dict):
            merged[name] = merge_entry(earlier, later)
    return {name: merged[name] for name in sorted(merged)}


def _replace(base: Section, override: Section) -> Section:
    del base
    return override


def merge_service(base: Section, override: Section, *, is_compose: bool = False) -> dict[str, Json]:
    """Merge two definitions of a service; `override` wins."""
    return (
        _merge_compose_mapping(base, override)
        if is_compose
        else _merge_stack_mapping(base, override, ())
    )


def _merge_compose_mapping(
    base: Section, override: Section, path: tuple[str, ...] = ()
) -> dict[str, Json]:
    merged = dict(base)
    for key, value in override.items():
        merged[key] = _merge_compose_value(merged.get(key), value, (*path, key))
    return merged


def _merge_compose_value(base: Json, override: Json, path: tuple[str, ...]) -> Json:
    if override is None and path[0] != "environment":
        return base
    if path == ("depends_on",):
        base = _as_mapping(base)
        override = _as_mapping(override)
    if isinstance(base, dict) and isinstance(override, dict):
        is_other_driver = path == ("logging",) and _has_other_driver(base, override)
        return override if is_other_driver else _merge_compose_mapping(base, override, path)
    if isinstance(base, list) and isinstance(override, list) and path not in _REPLACED_PATHS:
        both = [*base, *override]
        return both if path in (("post_start",), ("pre_stop",)) else once_each(both, path[-1])
    return override


def once_each(items: Sequence[Json], key: str) -> list[Json]:
    """Remove duplicates from the list of `key` as Compose does, where the later entry wins."""
    return list({_identity(item, key): item for item in items}.values())


def _identity(item: Json, key: str) -> str:
    """Return a text that is equal for two items of the list `key` if they are duplicates."""
    if not isinstance(item, dict):
        parts = str(item).split(":")
        if key == "devices":  # SOURCE[:TARGET[:PERMISSIONS]]; the target defaults to the source
            return parts[1] if len(parts) > 1 else parts[0]
        if key == "tmpfs":  # TARGET[:OPTIONS]
            return parts[0]
        return str(item)
    if key == "ports":
        return str((_get_address(item), item.get("target"), _identify_port(item)))
    return str(item.get("target") or item.get("source") or item.get("subnet") or item)


def _merge_stack_mapping(
    base: Section, override: Section, path: tuple[str, ...]
) -> dict[str, Json]:
    merged = dict(base)
    for key, value in override.items():
        is_empty = value is None or value in ("", [], {})
        if key not in merged:
            merged[key] = value
        elif not is_empty:
            merged[key] = _merge_stack_value(merged[key], value, (*path, key))
    return merged


def _merge_stack_value(base: Json, override: Json, path: tuple[str, ...]) -> Json:
    is_ulimit = path[:-1] == ("ulimits",)
    is_network_aliases = path[2:] == ("aliases",)
    if path in _REPLACED_PATHS or is_ulimit or is_network_aliases:
        return override
    if path == ("depends_on",) and type(base) is not type(override):
        base = _as_mapping(base)
        override = _as_mapping(override)
    if isinstance(base, dict) and isinstance(override, dict):
        if path == ("logging",) and _has_other_driver(base, override):
            return override
        return _merge_stack_mapping(base, override, path)
    if isinstance(base, list) and isinstance(override, list):
        identity = _IDENTITY_BY_PATH.get(path)
        return (
            [*base, *override] if identity is None else _merge_by_identity(base, override, identity)
        )
    return override


def _as_mapping(names: Json) -> Json:
    return {str(name): {} for name in names} if isinstance(names, list) else names


def _has_other_driver(base: Section, override: Section) -> bool:
    drivers = (base.get("driver"), override.get("driver"))
    return all(drivers) and drivers[0] != drivers[1]


def _merge_by_identity(
    base: Sequence[Json], override: Sequence[Json], identity: _Key
) -> list[Json]:
    merged = _by_identity(base, identity) | _by_identity(override, identity)
    return [entry for key in sorted(merged) for entry in merged[key].values()]


def _by_identity(
    items: Sequence[Json], identity: _Key
) -> dict[tuple[str | int, ...], dict[str, Json]]:
    """Group items by identity, then by address: a file may publish a port on several addresses."""
    groups: dict[tuple[str | int, ...], dict[str, Json]] = {}
    for item in items:
        if isinstance(item, dict):
            groups.setdefault(identity(item), {})[_get_address(item)] = item
    return groups


def _get_address(port: Section) -> str:
    return str(port.get("host_ip") or ALL_ADDRESSES)


def _identify_port(entry: Section) -> tuple[str | int, ...]:
    # Ports that the swarm chooses (published 0) do not replace each other.
    published = int(str(entry.get("published", 0)))
    target = 0 if published else int(str(entry["target"]))
    return (published, target, str(entry.get("protocol", "tcp")))


def _identify_by_target(entry: Section) -> tuple[str | int, ...]:
    return (str(entry.get("target", "")),)


def _identify_by_source(entry: Section) -> tuple[str | int, ...]:
    return (str(entry.get("source", "")),)


_REPLACED_PATHS = (("command",), ("entrypoint",), ("healthcheck", "test"))
_IDENTITY_BY_PATH: Mapping[tuple[str, ...], _Key] = {
    ("ports",): _identify_port,
    ("volumes",): _identify_by_target,
    ("secrets",): _identify_by_source,
    ("configs",): _identify_by_source,
}
