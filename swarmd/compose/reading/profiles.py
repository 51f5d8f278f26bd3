"""Leaves out the services whose profiles are not enabled.

A service with `profiles: [debug]` is left out unless the profile `debug` is enabled, or `*` enables
all.  The caller names the profiles, or else the variable COMPOSE_PROFILES lists them, separated by
commas.  Secrets and configs that only such services use are left out with them.
"""

import posixpath
from collections.abc import Iterable, Mapping, Sequence

from swarmd.compose.generated import get_key_name
from swarmd.compose.reading.document import Json

VARIABLE = "COMPOSE_PROFILES"
_PAYLOAD_SECTIONS = ("secrets", "configs")


def left_out(
    services: Mapping[str, Json],
    asked: Sequence[str],
    environment: Mapping[str, str],
    named: Sequence[str] = (),
) -> tuple[str, ...]:
    """Return the services whose profiles are all disabled.  The `named` services enable theirs."""
    profiles = {name: _profiles(service) for name, service in services.items()}
    if not any(profiles.values()):
        return ()
    given = asked or environment.get(VARIABLE, "").replace(" ", "").split(",")
    enabled = [*given, *(profile for name in named for profile in profiles.get(name, ()))]
    if "*" in enabled:
        return ()
    return tuple(
        name
        for name, service_profiles in profiles.items()
        if service_profiles and set(service_profiles).isdisjoint(enabled)
    )


def without(file: Mapping[str, Json], names: Sequence[str]) -> dict[str, Json]:
    """Return the merged files without these services, and without the `profiles` key of the others."""
    services = _as_mapping(file.get("services"))
    remaining_services = {
        name: {key: value for key, value in _as_mapping(service).items() if key != "profiles"}
        for name, service in services.items()
        if name not in names
    }
    result: dict[str, Json] = {**file, "services": remaining_services}
    for section in _PAYLOAD_SECTIONS:
        used_by_removed = _list_used([services[name] for name in names], section)
        unused = used_by_removed - _list_used(remaining_services.values(), section)
        if unused:
            entries = _as_mapping(file.get(section))
            # A secret stays if it signs a token that stays.
            unused -= {get_key_name(_as_mapping(entries[name])) for name in entries.keys() - unused}
            result[section] = {name: entries[name] for name in entries if name not in unused}
    return result


def map_written_paths(file: Mapping[str, Json], names: Sequence[str]) -> dict[str, str]:
    """Map each path that these left-out services mount writable to a profile that enables one."""
    paths: dict[str, str] = {}
    for name in names:
        service = _as_mapping(file.get("services"))[name]
        mounts = _as_mapping(service).get("volumes")
        for mount in map(_as_mapping, mounts if isinstance(mounts, list) else ()):
            path = mount.get("source")
            if mount.get("type") != "bind":
                volume = _as_mapping(file.get("volumes")).get(str(path))
                path = _as_mapping(volume).get("device_path")
            if path and not mount.get("read_only"):
                paths.setdefault(posixpath.normpath(str(path)), str(_profiles(service)[0]))
    return paths


def _profiles(service: Json) -> Sequence[Json]:
    profiles = _as_mapping(service).get("profiles")
    return profiles if isinstance(profiles, list) else []


def _list_used(services: Iterable[Json], section: str) -> set[str]:
    """Return the names of the secrets or configs that any of these services uses."""
    names: set[str] = set()
    for service in services:
        uses = _as_mapping(service).get(section)
        if isinstance(uses, list):
            for use in uses:
                names.add(str(_as_mapping(use).get("source")))
    return names


def _as_mapping(value: Json) -> Mapping[str, Json]:
    return value if isinstance(value, dict) else {}
