"""CAs that issue the certificates of routes by ACME (RFC 8555), with HTTP-01 or DNS-01."""

from typing import Protocol

import msgspec

from swarmd.errors import SwarmError
from swarmd.ports.clock import Seconds
from swarmd.ports.dns_zones import DnsZones

CHALLENGE_PATH = "/.well-known/acme-challenge/"


class AcmeError(SwarmError):
    """The CA or a DNS provider has not done what was asked.

    The text is worded so that it can be put into a longer sentence.
    """

    def __init__(self, text: str, *, is_down: bool = False, wait_s: Seconds = 0.0) -> None:
        super().__init__(text)
        #: True if the request would fail for any host.
        self.is_down = is_down
        #: how long the CA asks to be left alone
        self.wait_s = wait_s


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """All that a request to the CA needs."""

    directory: str
    email: str
    #: The roots that the directory's TLS is verified against, as PEM.  If empty, the host's are
    #: used.
    roots: str = ""
    #: (key id, HMAC key) of an external account
    binding: tuple[str, str] | None = None
    key: str = ""
    #: empty before `register`
    url: str = ""

    def __repr__(self) -> str:
        return f"Account({self.email} at {self.directory})"


class Acme(Protocol):
    """An ACME client.  The calls that take an account raise AcmeError."""

    @property
    def dns(self) -> DnsZones:
        """The DNS zones in which the client answers DNS-01."""
        ...

    async def new_key(self) -> tuple[str, str]:
        """Return the PEM and the thumbprint of a new key for an account or a certificate."""
        ...

    async def check(self, host: str, thumbprint: str, address: str = "") -> str:
        """Return why the host's challenges are not answered, or "" if they are.

        The check asks at `address`, or else at the addresses of the host's name.
        """
        ...

    async def find_silent_addresses(self, host: str) -> list[str]:
        """Return those addresses of the host's name that do not answer.

        `check` passes in spite of such addresses, but a CA's validation may fail on them.
        """
        ...

    async def register(self, account: Account) -> str:
        """Accept the CA's terms, set the email address, and return the URL of the key's account."""
        ...

    async def order(self, account: Account, host: str, key: str) -> str:
        """Create an order, and return its URL.  The CA issues nothing before `finish`."""
        ...

    async def fetch_dns_value(self, account: Account, order: str) -> str:
        """Return the TXT value that proves the order's name, or "" if the CA awaits no proof."""
        ...

    async def finish(
        self, account: Account, host: str, key: str, order: str, by_dns: bool = False
    ) -> tuple[str, str]:
        """Finish an order, and return the certificate chain and the issuer's name.

        Repeating the call gives the same certificate.
        """
        ...

    async def hint(self, account: Account, chain: str) -> tuple[Seconds | None, Seconds]:
        """Ask the CA when to renew the certificate (ACME Renewal Information, RFC 9773).

        Returns the seconds until the renewal, or None if the CA names no time, and the seconds
        until the CA should be asked again.
        """
        ...
