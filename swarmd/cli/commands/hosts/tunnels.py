"""Tests by ssh that hosts can encrypt, for `node add`, `node upgrade` and a take-over.

The test changes no host.  `tunnel_ends` has its scripts, and judges their answers.
"""

import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from swarmd.cli.commands.hosts import remote, tunnel_ends, turns
from swarmd.cli.commands.hosts.tunnel_ends import End, Pair
from swarmd.client import remembered
from swarmd.client.http import Client, Json
from swarmd.errors import SwarmError
from swarmd.model.networking.encryption import Encryption
from swarmd.model.settings import read_encryption

#: The last resort that a refusal names, if the command forms the swarm.
WAY_OUT_BY_FLAG = (
    "If nobody can read or forge the traffic between the hosts, add --encrypt-data=false to do "
    "without encryption"
)
#: A probe ends sooner once all partners have answered.  They may start some seconds apart.
_PROBE_TIMEOUT_S = 10


def fetch_encryption(manager: Client) -> Encryption:
    """Return which pairs of nodes the swarm's setting asks to encrypt."""
    return read_encryption(manager.get("/swarm")["Spec"].get("Labels") or {})


def survey(end: End) -> End:
    """Return the end with the facts of its host.  Raises SwarmError."""
    return tunnel_ends.parse_survey(end, remote.run(end.name, tunnel_ends.SURVEY))


def find_pairs(named: Sequence[End], others: Sequence[End], encryption: Encryption) -> list[Pair]:
    """Survey the `named` hosts and their partners among the `others`, and return the pairs."""
    if encryption is Encryption.NONE or len(named) + len(others) < 2:
        return []
    ends = [survey(end) for end in named]
    paired = tunnel_ends.group_partners(tunnel_ends.list_pairs([*ends, *others], encryption))
    ends += [_try_to_survey(end) for end in others if end in paired]
    return tunnel_ends.list_pairs(ends, encryption)


def list_members(
    nodes: Iterable[Json], given_logins: Mapping[str, str], *, gets_tools: bool
) -> Iterator[End]:
    """Yield the ready nodes, as possible partners.  `given_logins` is by node id."""
    logins = remembered.read("logins") | dict(given_logins)
    for node in nodes:
        if node["Status"]["State"] == "ready":
            login = logins.get(node["ID"])
            yield End(
                login or turns.name_of(node),
                node["Status"]["Addr"],
                is_named=False,
                gets_tools=gets_tools,
                obstacle=""
                if login
                else "`swarmd node add USER@HOST` has not told this machine its login",
            )


def _try_to_survey(end: End) -> End:
    if end.obstacle:
        return end
    try:
        return survey(end)
    except SwarmError as error:
        return replace(end, obstacle=str(error).rstrip("."))


def check(pairs: Sequence[Pair], services: Sequence[Json], way_out: str) -> list[str]:
    """Return why these pairs cannot encrypt, and then `way_out`.  Print what cannot be tested."""
    publishers = tunnel_ends.find_publishers(services)
    problems: list[str] = []
    for end in tunnel_ends.group_partners(pairs):
        problems += tunnel_ends.check_end(end, publishers)
        if end.obstacle:
            remote.say(f"{end.name}: its tunnels are not tested beforehand, since {end.obstacle}.")
    problems += _probe(
        [
            pair
            for pair in pairs
            if not any(end.obstacle or end.port_holder or end.port in publishers for end in pair)
        ]
    )
    return [*problems, f"{way_out}."] if problems else []


def _probe(pairs: Sequence[Pair]) -> Iterator[str]:
    partners = tunnel_ends.group_partners(pairs)
    if not partners:
        return
    token = secrets.token_hex(8)

    def run_probe(end: End) -> set[str]:
        script = tunnel_ends.build_probe(end, partners[end], token, _PROBE_TIMEOUT_S)
        return tunnel_ends.parse_probe(remote.run(end.name, script))

    with ThreadPoolExecutor(len(partners)) as threads:
        passed = dict(zip(partners, threads.map(run_probe, partners), strict=True))
    yield from tunnel_ends.check_ways(pairs, passed)
