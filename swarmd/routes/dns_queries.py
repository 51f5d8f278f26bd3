"""Makes the DNS queries for the `DnsZones` interface, with dnspython.  The functions block.

A recursive resolver is used only to find a zone and its name servers.  The resolver is never asked
for a challenge's TXT record: it would cache the record's absence, and a private CA may use the same
resolver.
"""

import contextlib
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.query
import dns.resolver

from swarmd.ports import Seconds
from swarmd.ports.acme import AcmeError
from swarmd.ports.dns_zones import NameFacts, TxtRecord

_QUERY_TIMEOUT_S: Seconds = 2.0
_MAX_SERVERS = 13
_OTHER_RESOLVER = "name a resolver that sees what the CA sees in --acme-dns-resolver"


def find_zone(domain: str, resolvers: Sequence[str]) -> str:
    """As `DnsZones.find_zone`."""
    name = domain
    while "." in name:
        if _resolve(name, "NS", resolvers):
            return name
        name = name.partition(".")[2]
    raise AcmeError(f"{domain} has no name servers: check its spelling, or {_OTHER_RESOLVER}")


def inspect(zone: str, name: str, resolvers: Sequence[str]) -> NameFacts:
    """As `DnsZones.inspect`."""
    servers = _find_servers(zone, resolvers)
    aliases = _ask_all(servers, name, "CNAME")
    server = next(iter(aliases))
    parent = name.partition(".")[2]

    def ask(name: str, kind: str) -> list[str]:
        return _ask_all({server: servers[server]}, name, kind)[server]

    def is_from_wildcard(name: str) -> bool:
        # If `name` exists, no wildcard matches this query, not even `*.name` (RFC 4592, 2.2.1).
        return any(ask(f"x.*.{name}", kind) for kind in ("CNAME", "A", "AAAA"))

    # A CNAME that equals the wildcard's comes from the wildcard, and is not the name's own.
    if aliases[server] and aliases[server] != ask(f"*.{parent}", "CNAME"):
        return NameFacts(alias=aliases[server][0].lower().removesuffix("."))
    # The apex always exists.  A server that claims a wildcard match even there does not follow the
    # RFC, and so a new record would not hide its wildcards.
    is_hidden = parent.endswith(f".{zone}") and is_from_wildcard(parent)
    return NameFacts(hides_parent=is_hidden and not is_from_wildcard(zone))


def poll(record: TxtRecord, resolvers: Sequence[str]) -> dict[str, bool]:
    """As `DnsZones.poll`."""
    answers = _ask_all(_find_servers(record.zone, resolvers), record.name, "TXT")
    return {server: f'"{record.value}"' in values for server, values in answers.items()}


def _find_servers(zone: str, resolvers: Sequence[str]) -> dict[str, list[str]]:
    """Map the name of each of the zone's servers to one address of each family."""
    servers: dict[str, list[str]] = {}
    for name in sorted(_resolve(zone, "NS", resolvers))[:_MAX_SERVERS]:
        for kind in ("A", "AAAA"):
            with contextlib.suppress(AcmeError):  # the CA cannot ask it either
                for address in _resolve(name, kind, resolvers)[:1]:
                    servers.setdefault(name.removesuffix("."), []).append(address)
    if not servers:
        raise AcmeError(f"no name server of {zone} has an address: {_OTHER_RESOLVER}")
    return servers


def _resolve(name: str, kind: str, resolvers: Sequence[str]) -> list[str]:
    try:
        resolver = dns.resolver.Resolver(configure=not resolvers)
        resolver.nameservers = list(resolvers) or resolver.nameservers
        answer = resolver.resolve(dns.name.from_text(name), kind, raise_on_no_answer=False)
    except dns.resolver.NXDOMAIN:
        return []
    except dns.exception.DNSException as error:
        raise AcmeError(f"the leader cannot look up {name}: {_OTHER_RESOLVER}") from error
    return _read_values(answer.response)


def _ask_all(servers: dict[str, list[str]], name: str, kind: str) -> dict[str, list[str]]:
    """Return the values at each server that answers with authority.

    Raises AcmeError if none does.
    """
    with ThreadPoolExecutor(len(servers)) as pool:
        responses = list(pool.map(lambda server: _ask(servers[server], name, kind), servers))
    answers = {
        server: _read_values(response)
        for server, response in zip(servers, responses, strict=True)
        if response is not None and response.flags & dns.flags.AA
    }
    if answers:
        return answers
    if any(responses):
        raise AcmeError(
            f"{', '.join(servers)} answered without authority for {name}: add the zone that has "
            "it to --acme-dns, and let no router intercept the managers' queries"
        )
    raise AcmeError(
        f"no name server answers for {name}: let the managers reach port 53 of {', '.join(servers)}"
    )


def _ask(addresses: Sequence[str], name: str, kind: str) -> dns.message.Message | None:
    query = dns.message.make_query(name, kind, flags=0)
    for send in (dns.query.udp, dns.query.tcp):
        for address in addresses:
            with contextlib.suppress(dns.exception.DNSException, OSError, EOFError):
                response = send(query, address, _QUERY_TIMEOUT_S)
                if not response.flags & dns.flags.TC:
                    return response
    return None


def _read_values(response: dns.message.Message) -> list[str]:
    """Return the values of the name that was asked for, without those of a CNAME's target."""
    question = response.question[0]
    rrset = response.get_rrset(response.answer, question.name, question.rdclass, question.rdtype)
    return [value.to_text() for value in rrset or ()]
