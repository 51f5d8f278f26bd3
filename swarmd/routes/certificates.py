"""Decides which hosts get a certificate by ACME, and when.

The store has one `Certificate` record for each ordered name, and one for the ACME account.  These
records hold all that a new leader needs to continue.  A `Wish` holds the operator's ACME settings.
A *pause* is the time after a failure during which the CA is not asked again.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from hashlib import blake2b
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError
from swarmd.lib.sites import is_host, wildcard_for
from swarmd.model.cluster import HOUR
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
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack
from swarmd.wire.times import rfc3339

#: The `host` of the record that holds the ACME account instead of a certificate.
ACCOUNT = ""
#: How long an unused certificate is kept.  Let's Encrypt issues only five certificates a week for
#: one name, so a host that returns should find its old one.
KEEP_UNUSED: Timestamp = 7 * 24 * HOUR
#: The first and the longest pause after the CA has refused a host.  The CA allows five failures an
#: hour.
_REFUSAL_PAUSES = 300 * SECOND, 24 * HOUR
#: The first and the longest pause while the CA is down.
_OUTAGE_PAUSES = 15 * SECOND, HOUR // 2
#: After one host hits a rate limit, the others wait this long, because the limit may apply to the
#: whole account.
_RATE_LIMIT_PAUSE: Timestamp = 60 * SECOND
_LONGEST_WAIT: Timestamp = 8 * 24 * HOUR
#: No public CA verifies a name that ends in one of these.
_PRIVATE_NAME = re.compile(
    r"[^.]+|.*\.(alt|arpa|corp|example|home|internal|invalid|lan|local|localdomain|localhost|test)"
)

#: The stored records, by the name in the certificate.
Records = Mapping[str, Certificate]


class Keys(msgspec.Struct, frozen=True, kw_only=True):
    """The secrets that a record stores in encrypted form."""

    #: The certificate chain, followed by its private key.
    pem: str = ""
    #: The private key of the pending order, or of the account.
    key: str = ""

    def __repr__(self) -> str:
        return "Keys()"


class Wish(msgspec.Struct, frozen=True, kw_only=True):
    """The ACME settings that the operator has chosen."""

    #: The account, without its key and URL.
    account: Account
    #: Whether swarmd tests the HTTP-01 challenge itself before it orders a certificate.
    checks: bool = True
    dns: DnsSettings = DnsSettings()

    @property
    def digest(self) -> str:
        """A hash of the settings.

        A pause ends when this hash changes, because the operator may have fixed the problem.
        """
        return blake2b(pack(self), digest_size=8).hexdigest()

    def uses_dns(self, host: str) -> bool:
        """Whether the name is proved by DNS-01 instead of HTTP-01."""
        return bool(self.dns.find_domain(host))

    def name_for(self, host: str) -> str:
        """Return the name to order for a host, which below a DNS-01 domain is the matching wildcard.

        The challenge for the host itself would need a TXT record below the host's name.  While that
        record exists, a wildcard A record would no longer match the host.
        """
        return host if self.dns.find_domain(host) in ("", host) else wildcard_for(host)

    def covers(self, host: str) -> bool:
        """Whether the configured CA can issue a certificate for the host.

        A wildcard needs DNS-01, and a private name such as `app.internal` needs a private CA.
        """
        if host.startswith("*") and not self.uses_dns(host):
            return False
        if host.rpartition(".")[2] == "localhost":
            return False
        ca_host = urlsplit(self.account.directory).hostname or ""
        is_private_ca = (
            self.account.roots or not is_host(ca_host) or _PRIVATE_NAME.fullmatch(ca_host)
        )
        return bool(is_private_ca or not _PRIVATE_NAME.fullmatch(host))


def wish_in(view: View, crypto: Crypto, labels: Mapping[str, str]) -> Wish | None:
    """Return the ACME settings in the labels, or None if they do not ask for certificates.

    Raises InvalidArgumentError.
    """
    if not (email := option(labels, routes.ACME_EMAIL)):
        return None
    roots = ""
    binding = None
    if name := option(labels, routes.ACME_CA):
        text = secret_text(view, crypto, "", name)
        pem_pattern = r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----"
        if not (roots := "\n".join(re.findall(pem_pattern, text, re.ASCII))):
            raise InvalidArgumentError(f"secret {name} has no certificate: put the CA's root in it")
    if name := option(labels, routes.ACME_BINDING):
        match = re.fullmatch(r"(\S+):([\w-]{16,})=*", secret_text(view, crypto, "", name).strip())
        if match is None:
            raise InvalidArgumentError(f"secret {name} is not KEY_ID:HMAC_KEY: create it again")
        binding = match[1], match[2]
    directory = option(labels, routes.ACME_DIRECTORY)
    account = Account(directory=directory, email=email, roots=roots, binding=binding)
    checks = not option(labels, routes.ACME_SKIP_CHECK)
    return Wish(account=account, checks=checks, dns=read_dns_settings(view, crypto, labels))


def wish_of(view: View, crypto: Crypto) -> tuple[Wish | None, str]:
    """Return the swarm's ACME settings, if any, and the reason if they cannot be used."""
    if view.cluster is None:
        return None, ""
    try:
        return wish_in(view, crypto, view.cluster.spec.labels), ""
    except InvalidArgumentError as error:
        return None, str(error)


def records_of(view: View) -> dict[str, Certificate]:
    """Return the records by host.

    A record whose key was destroyed, as in a copy of a disk, counts as absent.
    """
    return {
        certificate.host: certificate
        for certificate in view.certificates().values()
        if certificate.key
    }


def hosts_of(found: Routes) -> dict[str, str]:
    """Map each served host that has no certificate of its own to the id of its oldest service."""
    hosts: dict[str, str] = {}
    for entry in found.entries:
        if entry.is_served and entry.route.host not in found.certificates:
            hosts.setdefault(entry.route.host, entry.route.service_id)
    return hosts


def names_to_order(hosts: Mapping[str, str], wish: Wish | None) -> dict[str, str]:
    """Return the result of `hosts_of`, keyed by the names of the hosts' certificates."""
    names: dict[str, str] = {}
    for host, service_id in hosts.items():
        names.setdefault(wish.name_for(host) if wish else host, service_id)
    return names


def find_issued(host: str, records: Records, wish: Wish | None) -> Certificate | None:
    """Return the issued certificate that serves a host, if there is one.

    After a change of the settings, the former certificate serves until the new one is issued.
    """
    names = (host, wildcard_for(host))
    issued = [records[name] for name in names if name in records and records[name].expires_at]
    preferred_name = wish.name_for(host) if wish else None
    return max(
        issued, key=lambda record: (record.host == preferred_name, record.expires_at), default=None
    )


def opened(crypto: Crypto, record: Certificate) -> Keys:
    """Decrypt and return the record's keys."""
    return unpack(crypto.unseal(record.key, NONCE, record.sealed), Keys)


def sealed(crypto: Crypto, record: Certificate, keys: Keys, random: bytes) -> Certificate:
    """Return the record with `keys` encrypted into it.

    `random` must have 44 bytes, which become the record's encryption key and its id.
    """
    key = random[:32]
    identity = random[32:].hex()
    return replace(record, id=identity, key=key, sealed=seal(crypto, key, pack(keys)))


def account_of(records: Records, wish: Wish) -> Certificate | None:
    """Return the account's record, or None if it does not match the settings.

    The CA's directory URL must match.  If the settings have an external account binding, its id
    must match too; otherwise the email address must.

    A CA may accept an external account binding only once, so an account that has a binding is kept
    when the email address changes.
    """
    record = records.get(ACCOUNT)
    configured = wish.account
    if not record or record.directory != configured.directory:
        return None
    if configured.binding:
        binding_id, _ = configured.binding
        return record if record.binding_id == binding_id else None
    return record if record.email == configured.email else None


def due_at(record: Certificate | None, wish: Wish) -> Timestamp:
    """Return the time from which the host needs a new certificate."""
    return record.renew_at if record and record.directory == wish.account.directory else 0


def due(hosts: Collection[str], records: Records, wish: Wish, now: Timestamp) -> list[str]:
    """Return the hosts that need a new certificate.  The proxies answer only their challenges."""
    return [host for host in hosts if wish.covers(host) and due_at(records.get(host), wish) <= now]


def paused_until(record: Certificate | None, wish: Wish) -> Timestamp:
    """Return when the pause after the record's last failure ends, or 0 if the settings changed."""
    return record.retry_at if record and record.settings == wish.digest else 0


def renewal(record: Certificate, account: Certificate, hint: Timestamp | None = None) -> Timestamp:
    """Return when to renew: at the CA's hint, or else after two thirds of the lifetime."""
    lifetime = record.expires_at - record.issued_at
    renew_at = (
        record.issued_at + lifetime * 2 // 3 if hint is None else min(hint, record.expires_at)
    )
    if lifetime > 24 * HOUR:
        # Move the renewal back to a fixed moment of the hour, so that all renewals of that hour
        # share one reload of the proxies.  Each account has its own moment, because CAs are busiest
        # on the hour.
        offset = int.from_bytes(blake2b(account.thumbprint.encode(), digest_size=8).digest())
        renew_at -= (renew_at - offset) % HOUR
    # A wrong hint or a tiny lifetime must not cause an endless series of orders.
    min_age = max(10 * SECOND, min(HOUR, lifetime // 3))
    return max(renew_at, record.issued_at + min_age)


def failed(record: Certificate, wish: Wish, error: AcmeError, now: Timestamp) -> Certificate:
    """Return a host's record after a failure.

    If the CA is down, the failure is counted in the account's record, and not in the host's.
    """
    if error.is_down:
        return _pause_until(record, wish, str(error), now)
    after = _record_backoff(record, wish, error, now, _REFUSAL_PAUSES)
    return replace(after, url="")


def account_failed(
    account: Certificate, wish: Wish, error: AcmeError, now: Timestamp
) -> Certificate:
    """Return the account's record after a failure.

    If the CA is down, the URL is cleared so that the account registers again, in case the CA has
    lost it.
    """
    if error.is_down or not account.url:
        return replace(_record_backoff(account, wish, error, now, _OUTAGE_PAUSES), url="")
    if error.wait_s:
        return _pause_until(account, wish, "", now + _RATE_LIMIT_PAUSE)
    return mended(account)


def mended(record: Certificate) -> Certificate:
    """Return the record with its failures and its pause cleared."""
    return replace(record, problem="", failures=0, retry_at=0, settings="")


def _record_backoff(
    record: Certificate, wish: Wish, error: AcmeError, now: Timestamp, pauses: tuple[int, int]
) -> Certificate:
    failures = record.failures if record.settings == wish.digest else 0
    requested_pause = min(int(error.wait_s * SECOND), _LONGEST_WAIT)
    first_pause, longest_pause = pauses
    backoff = first_pause * 2 ** min(failures, 20)
    pause = max(requested_pause, min(backoff, longest_pause))
    return replace(_pause_until(record, wish, str(error), now + pause), failures=failures + 1)


def _pause_until(record: Certificate, wish: Wish, problem: str, until: Timestamp) -> Certificate:
    return replace(record, problem=problem, retry_at=until, settings=wish.digest)


def tidied(
    view: View, hosts: Collection[str], wish: Wish | None, now: Timestamp
) -> Iterator[tuple[Certificate, Certificate | None]]:
    """Yield (record, replacement) for each record that has come into use or gone out of use.

    A replacement of None removes the record.
    """
    is_acme_enabled = bool(view.cluster and view.cluster.spec.labels.get(routes.ACME_EMAIL))
    records = records_of(view)
    names = {wish.name_for(host) if wish else host for host in hosts}
    names |= {issued.host for host in hosts if (issued := find_issued(host, records, wish))}
    for certificate in view.certificates().values():
        # Without renewals, a certificate serves until it expires.
        is_renewed = is_acme_enabled and (wish is None or wish.covers(certificate.host))
        is_used = certificate.host in names and (is_renewed or now < certificate.expires_at)
        keep_until = max(certificate.expires_at, certificate.retry_at)
        has_nothing_to_keep = not certificate.url and now >= keep_until
        is_long_unused = certificate.unused_since and now >= certificate.unused_since + KEEP_UNUSED
        if not certificate.key:
            yield certificate, None
        elif certificate.host == ACCOUNT:
            if not is_acme_enabled:
                yield certificate, None
        elif is_used or certificate.challenges:
            if certificate.unused_since:
                yield certificate, replace(certificate, unused_since=0)
        elif has_nothing_to_keep or is_long_unused:
            yield certificate, None
        elif not certificate.unused_since:
            yield certificate, replace(certificate, unused_since=now)


def problem_of(host: str, records: Records, wish: Wish, now: Timestamp) -> str:
    """Return why a host that needs a certificate has not got it, or "" if nothing has failed."""
    name = wish.name_for(host)
    record = records.get(name)
    account = account_of(records, wish)
    failing = [entry for entry in (record, account) if entry and entry.problem]
    if not (failing and due([name], records, wish, now)):
        return ""
    summary = "it has no certificate from the CA yet"
    if issued := find_issued(host, records, wish):
        summary = "its certificate " + (
            "is not renewed" if now < issued.expires_at else "has expired"
        )
    until = max(paused_until(certificate, wish) for certificate in failing)
    next_attempt = (
        f"; the next attempt is at {rfc3339(until - until % SECOND)}" if until > now else ""
    )
    return f"{summary}: {failing[0].problem}{next_attempt}"
