"""SSL contexts from Credentials, and a Peer from a verified certificate.

Between nodes: TLS 1.3 alone, no session tickets (a resumed session would not show its certificate
again), names checked by node and cluster id instead of host name.  `ssl` loads keys from files
only; they go through a memory file, so that no key reaches a disk.
"""

import functools
import ssl
from collections.abc import Mapping
from itertools import chain

from swarmd.linux.programs import in_memory
from swarmd.ports import SINCE, Credentials, Peer, Timestamp

_ROLES = {"swarm-manager": "manager", "swarm-worker": "worker"}
_SECOND = 1_000_000_000
#: X509_V_FLAG_NO_CHECK_TIME of OpenSSL, for which `ssl` has no name.
_NO_CHECK_TIME = ssl.VerifyFlags(0x200000)


# A certificate is renewed rarely, and an agent storm must not parse the same key 10,000 times.
@functools.lru_cache(maxsize=16)
def server_context(credentials: Credentials) -> ssl.SSLContext:
    """Accepts clients without a certificate, and those with one of a trusted root.

    Raises ssl.SSLError if certificate and key do not belong together.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.num_tickets = 0
    _furnish(context, credentials)
    context.verify_mode = ssl.CERT_OPTIONAL if credentials.trusted else ssl.CERT_NONE
    return context


@functools.lru_cache(maxsize=16)
def client_context(credentials: Credentials) -> ssl.SSLContext:
    """Verifies the server against the trusted roots; without roots it takes any, unverified."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    _furnish(context, credentials)
    context.verify_mode = ssl.CERT_REQUIRED if credentials.trusted else ssl.CERT_NONE
    return context


@functools.lru_cache(maxsize=4)
def web_context(credentials: Credentials) -> ssl.SSLContext:
    """A context for HTTPS, which verifies the server's host name and its chain to a trusted root."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _furnish(context, credentials)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags &= ~_NO_CHECK_TIME
    return context


@functools.cache
def public_context() -> ssl.SSLContext:
    """A context for HTTPS that trusts the host's CAs.  The first call blocks while it reads them."""
    return ssl.create_default_context()


def api_context(default: Credentials, named: Mapping[str, Credentials]) -> ssl.SSLContext:
    """A server's context that shows one of `named` to a client that asks for it by name.

    `trusted` are the clients' own certificates.  A client without one is accepted too.
    """

    def made(credentials: Credentials) -> ssl.SSLContext:
        context = server_context.__wrapped__(credentials)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.minimum_version = ssl.TLSVersion.TLSv1_2  # docker-py 5 speaks nothing newer
        context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
        return context

    context = made(default)
    others = {name: made(item) for name, item in named.items()}

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _: object) -> None:
        if name in others:
            connection.context = others[name]

    context.sni_callback = choose
    return context


def peer_of(connection: ssl.SSLObject | None, host: str) -> Peer:
    """Who is at the other end; only `host` is known if its certificate was not verified."""
    found = connection.getpeercert() if connection is not None else None
    if not found:
        return Peer(host=host)
    # Typeshed knows the values as a union of everything that any field may be.
    parts = chain.from_iterable(_parts(found["subject"]))  # a part may have several names
    subject = {str(name): str(value) for name, value in parts}
    return Peer(
        node_id=subject.get("commonName", ""),
        role=_ROLES.get(subject.get("organizationalUnitName", ""), ""),
        cluster_id=subject.get("organizationName", ""),
        serial=format(int(str(found["serialNumber"]), 16), "x"),
        expires_at=_moment(found["notAfter"]),
        valid_from=_since(found) or _moment(found["notBefore"]),
        host=host,
    )


def _since(found: Mapping[str, object]) -> Timestamp:
    """What a certificate of an external CA says among its names; 0 = nothing."""
    names = found.get("subjectAltName") or ()
    assert isinstance(names, tuple)
    texts = [str(name).removeprefix(SINCE) for _, name in names if str(name).startswith(SINCE)]
    return int(texts[0]) * _SECOND if texts and texts[0].isdecimal() else 0


def _moment(text: object) -> Timestamp:
    return int(ssl.cert_time_to_seconds(str(text))) * _SECOND


def _parts(names: object) -> tuple[tuple[tuple[str, str], ...], ...]:
    assert isinstance(names, tuple)
    return names


def _furnish(context: ssl.SSLContext, credentials: Credentials) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # A root that a user made with `openssl req -x509` says less than strict verification asks for.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # Who judges the peer looks at the clock (`ca.authorize`): one that comes late may get another.
    context.verify_flags |= _NO_CHECK_TIME
    if credentials.trusted:
        context.load_verify_locations(cadata=credentials.trusted)
    if credentials.certificate:
        _load(context, f"{credentials.certificate}\n{credentials.key}")


def _load(context: ssl.SSLContext, chain: str) -> None:
    with in_memory(chain.encode()) as file:
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
