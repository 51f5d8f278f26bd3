"""Differences between engines that affect how networks are created."""

import msgspec

from swarmd.lib.releases import parse_release
from swarmd.ports import EngineInfo

#: The half-open ranges of versions that ask no name server for containers which are only in
#: internal networks.  The fix (moby 77a47dba3b) was not ported to 23.0 and 25.0.
_SILENT_VERSIONS = (((23, 0, 11), (24, 0, 0)), ((25, 0, 5), (26, 1, 3)))
#: The first version with a rule per endpoint (moby libnetwork/drivers/bridge,
#: `filterDirectAccess`).
_ENDPOINT_RULES_SINCE = (28, 2, 0)


class Quirks(msgspec.Struct, frozen=True, kw_only=True):
    """The properties of one engine that affect how networks are created."""

    #: The engine filters with nftables, and has no chain in which the mesh could accept the traffic
    #: that it forwards.
    has_nftables: bool = False
    #: The engine's internal networks cannot reach swarmd's resolver, so swarmd's own rules must
    #: isolate such networks instead.
    is_silent: bool = False
    #: Unless a network is open, the engine adds a rule for each endpoint, which every packet on the
    #: host must pass.
    has_endpoint_rules: bool = False


COMMON = Quirks()


def quirks_of(info: EngineInfo) -> Quirks:
    """Return an engine's quirks, given the version and firewall backend that it reports."""
    version = parse_release(info.engine_version)
    return Quirks(
        has_nftables=info.has_nftables,
        is_silent=any(first <= version < end for first, end in _SILENT_VERSIONS),
        has_endpoint_rules=version >= _ENDPOINT_RULES_SINCE,
    )
