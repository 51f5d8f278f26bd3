"""The name servers for external names: the engine's `dns` setting, or the host's.

The node's resolver queries them from the host.  So it reaches loopback (systemd-resolved, dnsmasq),
IPv6 and link-local servers, and follows changes of the files.  Containers get the servers that they
can reach directly, as a fallback for the resolver.
"""

import ipaddress
from collections.abc import Iterator

import msgspec

#: Where dockerd looks unless it is told otherwise.
ENGINE_CONFIG = "/etc/docker/daemon.json"
#: A resolver of glibc looks at no more.
_MOST = 3
#: What a resolver of glibc asks if nothing is said (resolv.conf(5)).
_UNSAID = "127.0.0.1"


class Upstreams(msgspec.Struct, frozen=True):
    """The host's name servers and resolver options."""

    #: in the host's order
    servers: tuple[str, ...] = ()
    #: of resolvers: `timeout:1`
    options: tuple[str, ...] = ()
    #: others that the host asks: those behind systemd-resolved, or the host's own beside the engine's
    others: tuple[str, ...] = ()

    @property
    def reachable(self) -> tuple[str, ...]:
        """The name servers that containers can reach."""
        return _reachable(self.servers) or _reachable(self.others)[:_MOST]

    @property
    def needed(self) -> tuple[str, ...]:
        """All name servers that must stay reachable from the host."""
        return (*self.servers, *self.others)


def _reachable(servers: tuple[str, ...]) -> tuple[str, ...]:
    """Cluster networks have no IPv6."""
    addresses = ((server, ipaddress.ip_address(server)) for server in servers)
    return tuple(
        server for server, address in addresses if address.version == 4 and not address.is_loopback
    )


class _EngineConfig(msgspec.Struct, frozen=True, rename="kebab"):
    dns: tuple[str, ...] = ()
    dns_opts: tuple[str, ...] = ()


def upstreams(resolv_conf: str, engine_config: str = "", *behind: str) -> Upstreams:
    """Choose name servers as the engine does: its daemon.json overrides resolv.conf.

    `behind` are files like resolv.conf, with the servers that a resolver on the host asks.
    """
    try:
        engine = msgspec.json.decode(engine_config or "{}", type=_EngineConfig)
    except (msgspec.DecodeError, UnicodeError):
        engine = _EngineConfig()  # the engine itself would not start with it
    named = [server for server in engine.dns if _is_address(server)]
    said = _servers(resolv_conf)
    options = [word for words in _lines(resolv_conf, "options") for word in words]
    servers = tuple(named or said[:_MOST] or [_UNSAID])
    others = dict.fromkeys(server for text in (resolv_conf, *behind) for server in _servers(text))
    return Upstreams(
        servers=servers,
        options=engine.dns_opts or tuple(options),
        others=tuple(server for server in others if server not in servers),
    )


def _servers(resolv_conf: str) -> list[str]:
    return [words[0] for words in _lines(resolv_conf, "nameserver") if _is_address(words[0])]


def _lines(resolv_conf: str, keyword: str) -> Iterator[list[str]]:
    """What follows the keyword, where anything does."""
    for line in resolv_conf.splitlines():
        words = line.split()
        if len(words) >= 2 and words[0] == keyword:
            yield words[1:]


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True
