"""Profiles: services that run only when somebody asks for them.

`profiles: [debug]` leaves a service out unless `debug`, or `*` for all, is asked for: by name, or in
the variable COMPOSE_PROFILES, with commas between.  Secrets and configs that only such services use
are left out with them.
"""

from collections.abc import Iterable, Mapping, Sequence

from swarmd.compose.generated import get_key_name
from swarmd.compose.reading.document import Json

VARIABLE = "COMPOSE_PROFILES"
_USED = ("secrets", "configs")


def left_out(
    services: Mapping[str, Json],
    asked: Sequence[str],
    environment: Mapping[str, str],
    named: Sequence[str] = (),
) -> tuple[str, ...]:
    """The services that have profiles, none of which is enabled.  `named` services enable theirs."""
    profiles = {name: _profiles(service) for name, service in services.items()}
    if not any(profiles.values()):
        return ()
    given = asked or environment.get(VARIABLE, "").replace(" ", "").split(",")
    wanted = [*given, *(profile for name in named for profile in profiles.get(name, ()))]
    return tuple(
        name
        for name, found in profiles.items()
        if found and "*" not in wanted and not set(found) & set(wanted)
    )


def without(file: Mapping[str, Json], names: Sequence[str]) -> dict[str, Json]:
    """The merged files without these services, and without the `profiles` key of the others."""
    services = _mapping(file.get("services"))
    kept = {
        name: {key: value for key, value in _mapping(service).items() if key != "profiles"}
        for name, service in services.items()
        if name not in names
    }
    found: dict[str, Json] = {**file, "services": kept}
    for section in _USED:
        gone = _used([services[name] for name in names], section) - _used(kept.values(), section)
        if gone:
            entries = _mapping(file.get(section))
            gone -= {get_key_name(_mapping(entries[name])) for name in entries.keys() - gone}
            found[section] = {name: entries[name] for name in entries if name not in gone}
    return found


def _profiles(service: Json) -> Sequence[Json]:
    found = _mapping(service).get("profiles")
    return found if isinstance(found, list) else []


def _used(services: Iterable[Json], section: str) -> set[str]:
    """Names of the secrets or configs that some of these services use."""
    found: set[str] = set()
    for service in services:
        uses = _mapping(service).get(section)
        if isinstance(uses, list):
            for use in uses:
                found.add(str(_mapping(use).get("source")))
    return found


def _mapping(value: Json) -> Mapping[str, Json]:
    return value if isinstance(value, dict) else {}
