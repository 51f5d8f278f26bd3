"""The limits of one service's spec, each counted over the whole spec.

The leader reads a spec between other work, so reading must be quick.  These checks only count, and
come before any other.  Two other limits are checked elsewhere: the work of templates while they run
(`wire.templates`), and the spec's size in bytes when it is stored.
"""

import msgspec

from swarmd.model import settings
from swarmd.model.scheduling.autoscale import timetable_excess
from swarmd.model.scheduling.constraints import (
    pattern_characters,
    pattern_excess,
    placement_excess,
    spread_keys,
)
from swarmd.model.spec import EndpointSpec, ServiceSpec

#: The limits of a request's body, which are checked without decoding it.  They are far above what a
#: valid spec needs.
_MAX_BODY_BYTES = 4 << 20
_MAX_BODY_VALUES = 250_000
#: Variables, labels, mounts, arguments and all other items of lists and mappings.
MAX_ENTRIES = 5000
#: Telephony and TURN servers publish ranges of 10,000 to 16,384.
MAX_PORTS = 17_000
#: The most labels that begin with `swarmd.`.  These are parsed often.
MAX_SETTINGS = 100
MAX_SETTINGS_CHARACTERS = 16_384


def body_problem(body: bytes) -> str:
    """Return why a spec's JSON is too large to decode, or "" if it is not."""
    if len(body) <= _MAX_BODY_BYTES and _estimate_values(body) <= _MAX_BODY_VALUES:
        return ""
    return (
        f"the spec has more than {_MAX_BODY_BYTES >> 20} MiB or {_MAX_BODY_VALUES} brackets and commas: "
        "move long texts into configs"
    )


def _estimate_values(body: bytes) -> int:
    """Estimate the number of JSON values by the brackets and commas that precede them."""
    return body.count(b"{") + body.count(b"[") + body.count(b",")


def size_problem(spec: ServiceSpec, stored: ServiceSpec | None = None) -> str:
    """Return which limit a spec exceeds and what to do, or "" if it exceeds none.

    An update may keep as many entries, ports and regular expressions as `stored` has, even beyond
    the limits.
    """
    entries = _count_entries(spec)
    ports = len(spec.ports)
    if entries > MAX_ENTRIES and not (stored and entries <= _count_entries(stored)):
        return (
            f"the spec has {entries} variables, labels, mounts and other entries; the limit is "
            f"{MAX_ENTRIES}: use a config for many values"
        )
    stored_ports = len(stored.ports) if stored else 0
    if ports > MAX_PORTS and ports > stored_ports:
        return f"the spec has {ports} ports; the limit is {MAX_PORTS}: use the host's network"
    if not (spec.task_template.placement or spec.has_settings):
        return ""
    terms = _list_expressions(spec)
    return (
        placement_excess(terms, spread_keys(spec))
        or pattern_excess(terms, pattern_characters(_list_expressions(stored)) if stored else 0)
        or timetable_excess(spec.labels.get(settings.TIMETABLE, ""))
        or _settings_excess(spec)
    )


def _list_expressions(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the spec's constraints and weighted preferences."""
    return (*spec.constraints, *filter(None, spec.labels.get(settings.PREFER, "").split(";")))


def _count_entries(value: object) -> int:
    """Count the items of all lists and mappings in a record.  Ports have a limit of their own."""
    if isinstance(value, (str, EndpointSpec)):
        return 0
    if isinstance(value, msgspec.Struct):
        return sum(map(_count_entries, filter(None, msgspec.structs.astuple(value))))
    if isinstance(value, tuple):
        # Strings contain no entries, and a list that is too long by itself need not be searched.
        if not value or isinstance(value[0], str) or len(value) > MAX_ENTRIES:
            return len(value)
        return len(value) + sum(map(_count_entries, value))
    return len(value) if isinstance(value, dict) else 0


def _settings_excess(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    labels = [*spec.labels.items(), *(container.labels.items() if container else ())]
    sizes = [len(name) + len(value) for name, value in labels if name.startswith("swarmd.")]
    if len(sizes) <= MAX_SETTINGS and sum(sizes) <= MAX_SETTINGS_CHARACTERS:
        return ""
    return (
        f"the spec has {len(sizes)} swarmd.* labels with {sum(sizes)} characters; the limits are "
        f"{MAX_SETTINGS} and {MAX_SETTINGS_CHARACTERS}: remove or shorten some"
    )
