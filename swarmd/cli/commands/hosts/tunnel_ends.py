"""Finds the reasons why hosts cannot encrypt the traffic between them, each with its remedy.  Pure.

An `End` is a host as one end of its WireGuard tunnels.  `SURVEY` and the script of `build_probe`
run on a host as root, need neither swarmd nor `wg`, and do not disturb a tunnel that is in use.
"""

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations

from swarmd.client.http import Json
from swarmd.defaults import TUNNEL_PORT
from swarmd.model.networking.devices import TUNNEL
from swarmd.model.networking.encryption import Encryption

#: Prints a line for each fact.  The unit's flags come first, because a restart applies those.
SURVEY = rf"""
say() {{ key=$1; shift; echo "swarmd.$key=$*"; }}
flags="$(systemctl show --value --property=ExecStart swarmd 2>/dev/null)
$(tr '\0' ' ' 2>/dev/null <"/proc/$(systemctl show --value --property=MainPID swarmd 2>/dev/null)/cmdline")"
flag() {{ echo "$flags" | sed -n "s/.* --$1[= ]\($2\) .*/\1/p" | head -n 1; }}
own_port=$(ip link show up dev {TUNNEL} 2>/dev/null | grep -q . && wg show {TUNNEL} listen-port)
port=$(flag encrypted-port '[0-9]*'); port=${{port:-${{own_port:-{TUNNEL_PORT}}}}}
say port "$port"
[ "$port" = "$own_port" ] || say socket "$(ss -Hlunp "sport = :$port" | head -n 1)"
state=$(flag state-dir '[^ $]*')
say data-path "$(sed -n 's/^ "data_path_address": "\(.*\)".*/\1/p' "${{state:-/var/lib/swarmd}}/node.json" 2>/dev/null)"
[ ! -d /proc/sys/net/ipv6 ] || say ipv6 yes
! command -v wg >/dev/null || say tools yes
! perl -MSocket -MIO::Select -e 1 2>/dev/null || say perl yes
if command -v wireguard-go || unshare --net ip link add probe type wireguard; then say wireguard yes; fi 2>/dev/null
"""
#: Does what WireGuard does: it sends from the tunnel's port, and answers to wherever a partner's
#: packets come from.  It prints each partner that has heard this host, and is heard by it.
#:
#: The socket is raw, because the node's link may have the port.  Its packets still pass the firewall,
#: and WireGuard ignores them.  The filter keeps other UDP traffic from filling the socket's buffer.
#: Its instructions load the 4 bytes after the UDP header, and compare them with "swmd".
_PROBE = r"""
($token, $rounds, $me, $port, @partners) = @ARGV;
$is_ipv6 = $me =~ /:/; $family = $is_ipv6 ? AF_INET6 : AF_INET;
socket($raw, $family, SOCK_RAW, 17) or die "cannot open a raw socket: $!\n";
!$is_ipv6 or setsockopt($raw, 41, 7, pack("i", 6)) or die "cannot set IPV6_CHECKSUM: $!\n";
$filter = pack("(SCCL)*", 0x20, 0, 0, $is_ipv6 ? 8 : 28, 0x15, 0, 1, 0x73776d64, 6, 0, 0, 512, 6, 0, 0, 0);
setsockopt($raw, SOL_SOCKET, 26, pack("S x![P] P", 4, $filter)) or die "cannot set SO_ATTACH_FILTER: $!\n";
sub locate { $is_ipv6 ? pack_sockaddr_in6($_[0], Socket::inet_pton($family, $_[1])) : pack_sockaddr_in($_[0], inet_aton($_[1])) }
# If the port is free, this keeps the kernel from rejecting the partners' packets.
socket($holder, $family, SOCK_DGRAM, 0); bind($holder, locate($port, $is_ipv6 ? "::" : "0.0.0.0"));
while (($name, $to_port) = splice(@partners, 0, 2)) { $way{$name} = [locate(0, $name), $to_port] }
while ($rounds-- > 0) {
  while (IO::Select->new($raw)->can_read(0)) {
    $from = recv($raw, $packet, 512, 0);
    ($from_port, $to_port, $text) = unpack($is_ipv6 ? "n n x4 a*" : "x20 n n x4 a*", $packet);
    (undef, $their_token, $name, $recipient, $has_heard_me) = split(" ", $text);
    next unless $to_port == $port && $their_token eq $token && $recipient eq $me && $way{$name};
    $way{$name} = [$from, $from_port]; $heard{$name} = 1;
    $passed{$name} = 1 if $has_heard_me;
  }
  for $name (keys %way) {
    $text = "swmd $token $me $name " . ($heard{$name} ? 1 : 0);
    send($raw, pack("n4", $port, $way{$name}[1], 8 + length($text), 0) . $text, 0, $way{$name}[0]);
  }
  $rounds = 2 if $rounds > 2 && keys(%passed) == keys(%way);
  select(undef, undef, undef, 0.2);
}
print "swarmd.passed=", join(" ", keys %passed), "\n";
"""
_ROUNDS_PER_S = 5


@dataclass(frozen=True)
class End:
    """A host that may have to encrypt.  The fields from `port` on are its answer to `SURVEY`."""

    #: Its ssh login, or its host name if this machine has no login for it.
    name: str
    #: The address to which the other nodes send.
    address: str
    #: Whether the command adds, upgrades or moves it.  The others count only as its partners.
    is_named: bool = True
    #: Whether `wg` will be installed there before the tunnel is needed.
    gets_tools: bool = False
    #: Why its tunnels cannot be tested.  It is empty if they can.
    obstacle: str = ""
    port: int = TUNNEL_PORT
    #: The program that has the port.  It is empty if the port is free, or the node's own link has it.
    port_holder: str = ""
    has_wireguard: bool = True
    has_ipv6: bool = True
    has_tools: bool = True


Pair = tuple[End, End]


def parse_survey(end: End, output: str) -> End:
    """Return the end with what `SURVEY` printed on its host."""
    values = _parse_values(output)
    port_holder = ""
    if socket := values.get("socket"):
        # `ss` ends the line with users:(("NAME",pid=7,fd=3)), unless the socket is the kernel's.
        port_holder = socket.partition('(("')[2].partition('"')[0] or "another WireGuard link"
    return replace(
        end,
        address=values.get("data-path") or end.address,
        obstacle="" if "perl" in values else "it has no Perl",
        port=int(values["port"]),
        port_holder=port_holder,
        has_wireguard="wireguard" in values,
        has_ipv6="ipv6" in values,
        has_tools="tools" in values,
    )


def _parse_values(output: str) -> dict[str, str]:
    lines = (line.partition("swarmd.")[2].partition("=") for line in output.splitlines())
    return {key: value.strip() for key, _, value in lines}


def list_pairs(ends: Sequence[End], encryption: Encryption) -> list[Pair]:
    """Return the pairs that encrypt, and that have a named host."""
    return [
        (end, other)
        for end, other in combinations(ends, 2)
        if (end.is_named or other.is_named)
        and end.address != other.address
        and encryption.covers(end.address, other.address)
    ]


def group_partners(pairs: Iterable[Pair]) -> dict[End, list[End]]:
    """Return the partners of each end of the pairs."""
    partners: dict[End, list[End]] = {}
    for end, other in pairs:
        partners.setdefault(end, []).append(other)
        partners.setdefault(other, []).append(end)
    return partners


def find_publishers(services: Iterable[Json]) -> dict[int, str]:
    """Return the name of the service that publishes each UDP port."""
    return {
        port["PublishedPort"]: service["Spec"]["Name"]
        for service in services
        for port in (service.get("Endpoint") or {}).get("Ports") or ()
        if port.get("Protocol") == "udp" and "PublishedPort" in port
    }


def check_end(end: End, publishers: Mapping[int, str]) -> Iterator[str]:
    """Yield why the host cannot have a tunnel."""
    if not end.has_wireguard:
        yield (
            f"The kernel of {end.name} has no WireGuard: boot one that has it, or install the much "
            "slower wireguard-go there."
        )
    if not end.has_ipv6:
        yield (
            f"{end.name} has IPv6 switched off, which its tunnel needs: take ipv6.disable=1 out of "
            "the kernel's command line, and reboot."
        )
    if not (end.has_tools or end.gets_tools):
        yield (
            f"{end.name} lacks the program wg: install wireguard-tools there, with apt's "
            "--no-install-recommends, and restart swarmd."
        )
    if service := publishers.get(end.port):
        yield (
            f"Service {service} publishes {end.port}/udp, which the nodes' tunnels need: publish "
            "another port, or start `swarmd daemon` on each node with another --encrypted-port."
        )
    elif end.port_holder:
        yield (
            f"On {end.name}, {end.port_holder} has {end.port}/udp, which the tunnel needs: free that "
            "port, or start `swarmd daemon` there with another --encrypted-port."
        )


def build_probe(end: End, partners: Iterable[End], token: str, timeout_s: int) -> str:
    """Return the script that tries the way to the partners, who must run theirs at the same time.

    `token` is the same for all of them, and tells their packets from any others.
    """
    own_words = (token, str(timeout_s * _ROUNDS_PER_S), end.address, str(end.port))
    partner_words = (word for partner in partners for word in (partner.address, str(partner.port)))
    return shlex.join(
        ("perl", "-MSocket", "-MIO::Select", "-e", _PROBE, *own_words, *partner_words)
    )


def parse_probe(output: str) -> set[str]:
    """Return the addresses of the partners with which a probe has exchanged packets."""
    return set(_parse_values(output)["passed"].split())


def check_ways(pairs: Iterable[Pair], passed: Mapping[End, Collection[str]]) -> Iterator[str]:
    """Yield a refusal for the pairs that have failed, at most one for each host.

    `passed` has each end's result.  A host with a closed port fails with all others, so the host with
    the most failures is named first.
    """
    failed = group_partners(
        (end, other)
        for end, other in pairs
        if other.address not in passed[end] and end.address not in passed[other]
    )
    reported: set[End] = set()
    for end in sorted(failed, key=lambda end: -len(failed[end])):
        partners = [partner for partner in failed[end] if partner not in reported]
        reported.add(end)
        if not partners:
            continue
        ports = " and ".join(
            f"{port}/udp" for port in sorted({host.port for host in (end, *partners)})
        )
        others = f" and {len(partners) - 1} more" if partners[1:] else ""
        yield (
            f"No tunnel is possible between {end.name} ({end.address}) and {partners[0].name} "
            f"({partners[0].address}){others}: open {ports} between the hosts, in both directions. "
            "If both are behind NAT, forward the port on one router."
        )
