"""The interface to external certificate authorities, which sign the leader's requests."""

from typing import Protocol

from swarmd.ports.network import Credentials

#: Prefix of the name in a certificate that holds its start time, in seconds.  It is needed because
#: an external CA chooses the validity dates itself.
SINCE = "since-"


class Signers(Protocol):
    """An HTTPS client for external CAs.

    `shown` has the client certificate to present, and the trusted roots.  The server needs a
    certificate for the URL's host from one of those roots.
    """

    async def ask(self, url: str, body: bytes, shown: Credentials) -> bytes:
        """Return the answer to a POST of JSON.  Raises UnavailableError, naming the URL."""
        ...

    async def reach(self, url: str, shown: Credentials) -> None:
        """Check that the server is reachable and trusted.  Raises UnavailableError."""
        ...
