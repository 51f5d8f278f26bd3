"""The name servers for external names: the engine's `dns` setting, or the host's.

The node's resolver queries them from the host.  So it reaches loopback (systemd-resolved, dnsmasq),
IPv6 and link-local servers, and follows changes of the files.  Containers get the servers that they
can reach directly, as a fallback for the resolver.
"""

import ipaddress
from collections.abc import Iterator

import msgspec

#: The default path of dockerd's configuration.
ENGINE_CONFIG = "/etc/docker/daemon.json"
#: glibc's resolver uses no more name servers than this.
_MAX_SERVERS = 3
#: glibc's resolver asks this server if resolv.conf names none (resolv.conf(5)).
_DEFAULT_SERVER = "127.0.0.1"


class Upstreams(msgspec.Struct, frozen=True):
    """The host's name servers and resolver options."""

    #: The servers to ask, in the host's order.
    servers: tuple[str, ...] = ()
    #: Resolver options, such as `timeout:1`.
    options: tuple[str, ...] = ()
    #: Other servers that the host asks: those behind systemd-resolved, or those in resolv.conf if
    #: the engine has its own.
    others: tuple[str, ...] = ()

    @property
    def reachable(self) -> tuple[str, ...]:
        """The name servers that containers can reach."""
        return _filter_reachable(self.servers) or _filter_reachable(self.others)[:_MAX_SERVERS]

    @property
    def needed(self) -> tuple[str, ...]:
        """All name servers that must stay reachable from the host."""
        return (*self.servers, *self.others)


def _filter_reachable(servers: tuple[str, ...]) -> tuple[str, ...]:
    """Return the servers that containers can reach: IPv4 addresses other than loopback."""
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
    except msgspec.DecodeError, UnicodeError:
        engine = _EngineConfig()  # the engine itself would not start with it
    engine_servers = [server for server in engine.dns if _is_address(server)]
    host_servers = _parse_servers(resolv_conf)
    options = [word for words in _parse_lines(resolv_conf, "options") for word in words]
    servers = tuple(engine_servers or host_servers[:_MAX_SERVERS] or [_DEFAULT_SERVER])
    others = dict.fromkeys(
        server for text in (resolv_conf, *behind) for server in _parse_servers(text)
    )
    return Upstreams(
        servers=servers,
        options=engine.dns_opts or tuple(options),
        others=tuple(server for server in others if server not in servers),
    )


def _parse_servers(resolv_conf: str) -> list[str]:
    return [words[0] for words in _parse_lines(resolv_conf, "nameserver") if _is_address(words[0])]


def _parse_lines(resolv_conf: str, keyword: str) -> Iterator[list[str]]:
    """Yield the arguments of each line that starts with `keyword` and has any."""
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
