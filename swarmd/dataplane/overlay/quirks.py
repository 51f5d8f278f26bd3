"""Differences between engines that affect how networks are created."""

import re

import msgspec

from swarmd.ports import EngineInfo

#: Versions that ask no name server for containers which are in internal networks alone: from the first
#: up to, but without, the second.  The fix (moby 77a47dba3b) was not ported to 23.0 and 25.0.
_SILENT = (((23, 0, 11), (24, 0, 0)), ((25, 0, 5), (26, 1, 3)))
#: moby libnetwork/drivers/bridge, `filterDirectAccess`.
_ENDPOINT_RULES = (28, 2, 0)
_VERSION = re.compile(r"(\d+)\.(\d+)\.(\d+)")


class Quirks(msgspec.Struct, frozen=True, kw_only=True):
    """The properties of one engine that affect how networks are created."""

    #: it filters with nftables, and has no chain in which the mesh could accept what it forwards
    has_nftables: bool = False
    #: its internal networks cannot reach our resolver, so our own rules must isolate them instead
    is_silent: bool = False
    #: unless a network is open, it adds a rule for each endpoint, which all packets of the host pass
    has_endpoint_rules: bool = False


COMMON = Quirks()


def quirks_of(info: EngineInfo) -> Quirks:
    """An engine's quirks, from the version and firewall backend that it reports."""
    found = _VERSION.match(info.engine_version)
    version = tuple(map(int, found.groups())) if found else ()
    return Quirks(
        has_nftables=info.has_nftables,
        is_silent=any(first <= version < end for first, end in _SILENT),
        has_endpoint_rules=version >= _ENDPOINT_RULES,
    )
