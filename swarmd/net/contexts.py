"""Builds SSL contexts from Credentials, and a Peer from a verified certificate.

Connections between nodes use only TLS 1.3, and no session tickets, because a resumed session would
not show its certificate again.  Peers are checked by node and cluster id instead of by host name.
`ssl` loads keys only from files, so they pass through a file in memory and never reach a disk.
"""

import functools
import ssl
from collections.abc import Mapping
from itertools import chain

from swarmd.lib.trust import make_context, relax
from swarmd.linux.programs import in_memory
from swarmd.ports import SINCE, Credentials, Peer, Timestamp

_ROLES = {"swarm-manager": "manager", "swarm-worker": "worker"}
_NS_PER_S = 1_000_000_000
#: X509_V_FLAG_NO_CHECK_TIME of OpenSSL, for which `ssl` has no name.
_NO_CHECK_TIME = ssl.VerifyFlags(0x200000)


# This is cached, so that thousands of agents that connect at once do not each cost a parse of the
# same key.
@functools.lru_cache(maxsize=16)
def server_context(credentials: Credentials) -> ssl.SSLContext:
    """Return a context that accepts clients with a trusted certificate, or with none.

    Raises ssl.SSLError if certificate and key do not belong together.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.num_tickets = 0
    _configure(context, credentials)
    context.verify_mode = ssl.CERT_OPTIONAL if credentials.trusted else ssl.CERT_NONE
    return context


@functools.lru_cache(maxsize=16)
def client_context(credentials: Credentials) -> ssl.SSLContext:
    """Return a context that verifies the server against the trusted roots, if there are any."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    _configure(context, credentials)
    context.verify_mode = ssl.CERT_REQUIRED if credentials.trusted else ssl.CERT_NONE
    return context


@functools.lru_cache(maxsize=4)
def web_context(credentials: Credentials) -> ssl.SSLContext:
    """Return a context for HTTPS, which verifies the server's host name and its chain of trust."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _configure(context, credentials)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags &= ~_NO_CHECK_TIME
    return context


@functools.cache
def public_context() -> ssl.SSLContext:
    """Return a context for HTTPS that trusts the host's CAs.  The first call blocks to read them."""
    return make_context()


def api_context(default: Credentials, named: Mapping[str, Credentials]) -> ssl.SSLContext:
    """Return a server's context that presents one of `named` to a client that asks for it by SNI.

    The credentials' `trusted` certificates are the clients' own.  A client without a certificate is
    accepted too.
    """

    def make_context(credentials: Credentials) -> ssl.SSLContext:
        # Bypass the cache, because this context is modified.
        context = server_context.__wrapped__(credentials)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.minimum_version = ssl.TLSVersion.TLSv1_2  # docker-py 5 speaks nothing newer
        context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
        return context

    context = make_context(default)
    named_contexts = {name: make_context(item) for name, item in named.items()}

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _: object) -> None:
        if name in named_contexts:
            connection.context = named_contexts[name]

    context.sni_callback = choose
    return context


def peer_of(connection: ssl.SSLObject | None, host: str) -> Peer:
    """Return the peer's identity.  Only `host` is known if its certificate was not verified."""
    certificate = connection.getpeercert() if connection is not None else None
    if not certificate:
        return Peer(host=host)
    attributes = chain.from_iterable(_as_name_sets(certificate["subject"]))
    subject = {str(name): str(value) for name, value in attributes}
    return Peer(
        node_id=subject.get("commonName", ""),
        role=_ROLES.get(subject.get("organizationalUnitName", ""), ""),
        cluster_id=subject.get("organizationName", ""),
        serial=format(int(str(certificate["serialNumber"]), 16), "x"),
        expires_at=_parse_time(certificate["notAfter"]),
        valid_from=_read_since(certificate) or _parse_time(certificate["notBefore"]),
        host=host,
    )


def _read_since(certificate: Mapping[str, object]) -> Timestamp:
    """Return the start time that is encoded in one of the certificate's DNS names, or 0.

    An external CA sets the validity dates itself, so `ca.cfssl` passes the start time as a name.
    """
    names = certificate.get("subjectAltName") or ()
    assert isinstance(names, tuple)
    texts = [str(name).removeprefix(SINCE) for _, name in names if str(name).startswith(SINCE)]
    return int(texts[0]) * _NS_PER_S if texts and texts[0].isdecimal() else 0


def _parse_time(text: object) -> Timestamp:
    return int(ssl.cert_time_to_seconds(str(text))) * _NS_PER_S


def _as_name_sets(names: object) -> tuple[tuple[tuple[str, str], ...], ...]:
    """Narrow the type of a subject: a tuple of RDNs, each a tuple of (attribute, value) pairs."""
    assert isinstance(names, tuple)
    return names


def _configure(context: ssl.SSLContext, credentials: Credentials) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    relax(context)
    # Expiry is checked by `ca.authorize` instead, so that an expired peer can still renew.
    context.verify_flags |= _NO_CHECK_TIME
    if credentials.trusted:
        context.load_verify_locations(cadata=credentials.trusted)
    if credentials.certificate:
        _load_chain(context, f"{credentials.certificate}\n{credentials.key}")


def _load_chain(context: ssl.SSLContext, chain: str) -> None:
    with in_memory(chain.encode()) as file:
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
