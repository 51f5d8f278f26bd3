"""Implements the interface `Signers`: HTTPS requests to external CAs, with mutual TLS."""

import asyncio
import ssl
from urllib.parse import urlsplit

import aiohttp

from swarmd.errors import UnavailableError
from swarmd.lib.reading import up_to
from swarmd.net.addresses import printable_url
from swarmd.net.contexts import web_context
from swarmd.ports import Credentials, Seconds

#: Source: swarmkit ca/external.go.
ANSWER_S: Seconds = 5.0
MOST_BYTES = 256 << 10
_HTTPS_PORT = 443


class HTTPSigners:
    """Sends signing requests to external CAs over HTTPS."""

    async def ask(self, url: str, body: bytes, shown: Credentials) -> bytes:
        """See `Signers.ask`."""
        _parse_url(url)
        timeout = aiohttp.ClientTimeout(total=ANSWER_S)
        headers = {"Content-Type": "application/json"}
        try:
            async with (
                aiohttp.ClientSession(timeout=timeout) as session,
                session.post(
                    url, data=body, headers=headers, ssl=web_context(shown), allow_redirects=False
                ) as answer,
            ):
                text = await up_to(MOST_BYTES, answer.content.iter_any())
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise UnavailableError(
                f"the external CA at {printable_url(url)} did not sign: {_describe_error(error)}"
            ) from error
        if answer.status != 200:
            excerpt = text[:200].decode(errors="replace")
            raise UnavailableError(
                f"the external CA at {printable_url(url)} did not sign: it answered {answer.status} {excerpt}"
            )
        return text

    async def reach(self, url: str, shown: Credentials) -> None:
        """See `Signers.reach`."""
        host, port = _parse_url(url)
        try:
            async with asyncio.timeout(ANSWER_S):
                _, writer = await asyncio.open_connection(host, port, ssl=web_context(shown))
        except (OSError, ValueError) as error:
            raise UnavailableError(
                f"the external CA at {printable_url(url)} cannot be reached: {_describe_error(error)}"
            ) from error
        writer.close()


def _parse_url(url: str) -> tuple[str, int]:
    """Return the host and port.  Raises UnavailableError unless it is a valid HTTPS URL."""
    try:
        parts = urlsplit(url)
        port = parts.port or _HTTPS_PORT
    except ValueError:
        raise UnavailableError(
            f"the external CA's URL has no valid host and port: {printable_url(url)}"
        ) from None
    if parts.scheme != "https" or not parts.hostname:
        raise UnavailableError(
            f"the external CA's URL does not begin with https://: {printable_url(url)}"
        )
    return parts.hostname, port


def _describe_error(error: Exception) -> str:
    if isinstance(error, aiohttp.InvalidURL):
        return "its URL is not valid"  # The error's own text is the URL, with its password.
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        error = error.certificate_error
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    return str(error) or f"no answer within {ANSWER_S:g} s"
