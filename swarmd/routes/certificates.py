"""Which hosts get a certificate by ACME, and when.  All that a new leader needs is in the records."""

import re
from collections.abc import Collection, Iterator, Mapping
from hashlib import blake2b
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError
from swarmd.lib.sites import is_host, wildcard_for
from swarmd.model.cluster import HOUR
from swarmd.model.features import ROUTES_LEVEL
from swarmd.model.payload import NONCE, seal
from swarmd.model.routing import routes
from swarmd.model.routing.certificate import Certificate
from swarmd.model.routing.routes import option
from swarmd.model.spec import SECOND
from swarmd.ports import Crypto, Timestamp
from swarmd.ports.acme import Account, AcmeError
from swarmd.routes.dns_settings import DnsSettings, read_dns_settings
from swarmd.routes.secrets import secret_text
from swarmd.routes.table import Routes
from swarmd.store.entry import level_of
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack
from swarmd.wire.times import rfc3339

#: The host of the account's record.
ACCOUNT = ""
#: Let's Encrypt issues five certificates a week for one name, so an unused one stays that long.
KEEP_UNUSED: Timestamp = 7 * 24 * HOUR
#: (first, longest) pause after the CA has refused a host.  It allows five failures an hour.
_REFUSED = 300 * SECOND, 24 * HOUR
#: The same while the CA is down.
_DOWN = 15 * SECOND, HOUR // 2
#: After a limit, other hosts wait so long: the limit may be the whole account's.
_LIMITED: Timestamp = 60 * SECOND
_LONGEST_WAIT: Timestamp = 8 * 24 * HOUR
#: No public CA verifies a name that ends in one of these.
_PRIVATE = re.compile(
    r"[^.]+|.*\.(alt|arpa|corp|example|home|internal|invalid|lan|local|localdomain|localhost|test)"
)

#: By the name in the certificate.
Records = Mapping[str, Certificate]


class Keys(msgspec.Struct, frozen=True, kw_only=True):
    """What a record has sealed."""

    #: the chain, then its key
    pem: str = ""
    #: of the order under way, or of the account
    key: str = ""

    def __repr__(self) -> str:
        return "Keys()"


class Wish(msgspec.Struct, frozen=True, kw_only=True):
    """What the operator has set."""

    #: without its key and URL
    account: Account
    checks: bool = True
    dns: DnsSettings = DnsSettings()

    @property
    def digest(self) -> str:
        """A pause ends when this changes, because the operator may have mended its cause."""
        return blake2b(pack(self), digest_size=8).hexdigest()

    def uses_dns(self, host: str) -> bool:
        """Whether the name is proved by DNS-01 instead of HTTP-01."""
        return bool(self.dns.find_domain(host))

    def name_for(self, host: str) -> str:
        """The name to order: below a domain of DNS-01, the wildcard that matches the host.

        A challenge for the host itself would hide it from a wildcard A record meanwhile.
        """
        return host if self.dns.find_domain(host) in ("", host) else wildcard_for(host)

    def covers(self, host: str) -> bool:
        """Whether this CA can verify the name."""
        if host.startswith("*") and not self.uses_dns(host):
            return False
        if host.rpartition(".")[2] == "localhost":
            return False
        place = urlsplit(self.account.directory).hostname or ""
        is_private = self.account.roots or not is_host(place) or _PRIVATE.fullmatch(place)
        return bool(is_private or not _PRIVATE.fullmatch(host))


def wish_in(view: View, crypto: Crypto, labels: Mapping[str, str]) -> Wish | None:
    """None if the labels do not ask for certificates.  Raises InvalidArgumentError."""
    if not (email := option(labels, routes.ACME_EMAIL)):
        return None
    roots = ""
    binding = None
    if name := option(labels, routes.ACME_CA):
        text = secret_text(view, crypto, "", name)
        blocks = r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----"
        if not (roots := "\n".join(re.findall(blocks, text, re.ASCII))):
            raise InvalidArgumentError(f"secret {name} has no certificate: put the CA's root in it")
    if name := option(labels, routes.ACME_BINDING):
        found = re.fullmatch(r"(\S+):([\w-]{16,})=*", secret_text(view, crypto, "", name).strip())
        if found is None:
            raise InvalidArgumentError(f"secret {name} is not KEY_ID:HMAC_KEY: create it again")
        binding = found[1], found[2]
    directory = option(labels, routes.ACME_DIRECTORY)
    account = Account(directory=directory, email=email, roots=roots, binding=binding)
    checks = not option(labels, routes.ACME_SKIP_CHECK)
    return Wish(account=account, checks=checks, dns=read_dns_settings(view, crypto, labels))


def wish_of(view: View, crypto: Crypto) -> tuple[Wish | None, str]:
    """The swarm's wish, or why its settings cannot be used."""
    if view.cluster is None or level_of(view.cluster) < ROUTES_LEVEL:
        return None, ""
    try:
        return wish_in(view, crypto, view.cluster.spec.labels), ""
    except InvalidArgumentError as error:
        return None, str(error)


def records_of(view: View) -> dict[str, Certificate]:
    """By host.  One whose key was destroyed, such as in a copy of a disk, counts as absent."""
    return {
        certificate.host: certificate
        for certificate in view.certificates().values()
        if certificate.key
    }


def hosts_of(found: Routes) -> dict[str, str]:
    """Each served host without a certificate of its own → the id of its oldest service."""
    hosts: dict[str, str] = {}
    for entry in found.entries:
        if entry.is_served and entry.route.host not in found.certificates:
            hosts.setdefault(entry.route.host, entry.route.service_id)
    return hosts


def names_to_order(hosts: Mapping[str, str], wish: Wish | None) -> dict[str, str]:
    """`hosts_of`, by the names of their certificates."""
    names: dict[str, str] = {}
    for host, service_id in hosts.items():
        names.setdefault(wish.name_for(host) if wish else host, service_id)
    return names


def find_issued(host: str, records: Records, wish: Wish | None) -> Certificate | None:
    """The certificate that serves a host.  After a change of the settings, the former one goes on."""
    names = (host, wildcard_for(host))
    issued = [records[name] for name in names if name in records and records[name].expires_at]
    wanted = wish.name_for(host) if wish else None
    return max(issued, key=lambda record: (record.host == wanted, record.expires_at), default=None)


def opened(crypto: Crypto, record: Certificate) -> Keys:
    """The record's sealed part."""
    return unpack(crypto.unseal(record.key, NONCE, record.sealed), Keys)


def sealed(crypto: Crypto, record: Certificate, keys: Keys, random: bytes) -> Certificate:
    """The record with another sealed part.  Its key and id are 44 `random` bytes."""
    key = random[:32]
    identity = random[32:].hex()
    return replace(record, id=identity, key=key, sealed=seal(crypto, key, pack(keys)))


def account_of(records: Records, wish: Wish) -> Certificate | None:
    """The account's record, unless it is for another directory, and binding or else address.

    A CA may accept a binding only once, so an account with one outlasts a change of the address.
    """
    found = records.get(ACCOUNT)
    asked = wish.account
    if not found or found.directory != asked.directory:
        return None
    is_same = found.binding_id == asked.binding[0] if asked.binding else found.email == asked.email
    return found if is_same else None


def due_at(record: Certificate | None, wish: Wish) -> Timestamp:
    """From when on the host needs a new certificate."""
    return record.renew_at if record and record.directory == wish.account.directory else 0


def due(hosts: Collection[str], records: Records, wish: Wish, now: Timestamp) -> list[str]:
    """The hosts that need a new certificate.  The proxies answer only their challenges."""
    return [host for host in hosts if wish.covers(host) and due_at(records.get(host), wish) <= now]


def paused_until(record: Certificate | None, wish: Wish) -> Timestamp:
    """When the pause after its last failure ends."""
    return record.retry_at if record and record.settings == wish.digest else 0


def renewal(record: Certificate, account: Certificate, hint: Timestamp | None = None) -> Timestamp:
    """When to renew: at the CA's hint, else after two thirds of the lifetime."""
    life = record.expires_at - record.issued_at
    at = record.issued_at + life * 2 // 3 if hint is None else min(hint, record.expires_at)
    if life > 24 * HOUR:
        # Renewals of one hour share their reloads of the proxies.  Each account has its own moment
        # in the hour, because CAs are busiest at its start.
        own = int.from_bytes(blake2b(account.thumbprint.encode(), digest_size=8).digest())
        at -= (at - own) % HOUR
    # A wrong hint or a tiny lifetime must not make it order without end.
    return max(at, record.issued_at + max(10 * SECOND, min(HOUR, life // 3)))


def failed(record: Certificate, wish: Wish, error: AcmeError, now: Timestamp) -> Certificate:
    """A host's record after a failure.  While the CA is down, only the account counts failures."""
    if error.is_down:
        return _paused(record, wish, str(error), now)
    after = _record_backoff(record, wish, error, now, _REFUSED)
    return replace(after, url="")


def account_failed(
    account: Certificate, wish: Wish, error: AcmeError, now: Timestamp
) -> Certificate:
    """The account's record after a failure.  It registers again, in case the CA has lost it."""
    if error.is_down or not account.url:
        return replace(_record_backoff(account, wish, error, now, _DOWN), url="")
    return _paused(account, wish, "", now + _LIMITED) if error.wait_s else mended(account)


def mended(record: Certificate) -> Certificate:
    """Without its failures."""
    return replace(record, problem="", failures=0, retry_at=0, settings="")


def _record_backoff(
    record: Certificate, wish: Wish, error: AcmeError, now: Timestamp, pauses: tuple[int, int]
) -> Certificate:
    failures = record.failures if record.settings == wish.digest else 0
    asked = min(int(error.wait_s * SECOND), _LONGEST_WAIT)
    pause = max(asked, min(pauses[0] << min(failures, 20), pauses[1]))
    return replace(_paused(record, wish, str(error), now + pause), failures=failures + 1)


def _paused(record: Certificate, wish: Wish, problem: str, until: Timestamp) -> Certificate:
    return replace(record, problem=problem, retry_at=until, settings=wish.digest)


def tidied(
    view: View, hosts: Collection[str], wish: Wish | None, now: Timestamp
) -> Iterator[tuple[Certificate, Certificate | None]]:
    """(record, what replaces it) where its use has begun or ended; None removes it."""
    is_on = bool(view.cluster and view.cluster.spec.labels.get(routes.ACME_EMAIL))
    records = records_of(view)
    names = {wish.name_for(host) if wish else host for host in hosts}
    names |= {issued.host for host in hosts if (issued := find_issued(host, records, wish))}
    for certificate in view.certificates().values():
        # Without renewals, a certificate serves until it expires.
        is_wanted = is_on and (wish is None or wish.covers(certificate.host))
        is_used = certificate.host in names and (is_wanted or now < certificate.expires_at)
        if not certificate.key or certificate.host == ACCOUNT:
            if not (certificate.key and is_on):
                yield certificate, None
        elif is_used or certificate.challenges:
            if certificate.unused_since:
                yield certificate, replace(certificate, unused_since=0)
        elif (not certificate.url and now >= max(certificate.expires_at, certificate.retry_at)) or (
            certificate.unused_since and now >= certificate.unused_since + KEEP_UNUSED
        ):
            yield certificate, None
        elif not certificate.unused_since:
            yield certificate, replace(certificate, unused_since=now)


def problem_of(host: str, records: Records, wish: Wish, now: Timestamp) -> str:
    """Why a host that needs a certificate has not got it; empty if nothing has failed."""
    name = wish.name_for(host)
    record = records.get(name)
    account = account_of(records, wish)
    failing = [entry for entry in (record, account) if entry and entry.problem]
    if not (failing and due([name], records, wish, now)):
        return ""
    what = "it has no certificate from the CA yet"
    if issued := find_issued(host, records, wish):
        what = "its certificate " + ("is not renewed" if now < issued.expires_at else "has expired")
    until = max(paused_until(certificate, wish) for certificate in failing)
    again = f"; the next attempt is at {rfc3339(until - until % SECOND)}" if until > now else ""
    return f"{what}: {failing[0].problem}{again}"
