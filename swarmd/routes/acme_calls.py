"""Makes the requests to an ACME CA, with the `acme` library.

These functions block, so `routes.acme` runs them in a thread.
"""

import contextlib
import logging
import tempfile
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

import requests
from acme import challenges, crypto_util, errors, messages
from acme.client import ClientNetwork, ClientV2
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID
from josepy.b64 import b64encode
from josepy.errors import Error as JoseError
from josepy.jwa import ES256
from josepy.jwk import JWK, JWKEC

from swarmd import __version__
from swarmd.lib.printable import one_line
from swarmd.lib.trust import relax_libraries
from swarmd.linux.ca_roots import find_roots
from swarmd.ports import Seconds
from swarmd.ports.acme import Account, AcmeError

log = logging.getLogger(__name__)

_REQUEST_TIMEOUT_S = 30
#: How long `finish` waits for the CA's work.
_FINISH_TIMEOUT_S: Seconds = 90.0
#: The pauses before a request that got 404 is sent again.
_NOT_FOUND_PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0)
_MAX_ERROR_CHARS = 300
#: What the library raises for an answer that is not ACME.
_MALFORMED_ANSWER_ERRORS = (
    errors.Error,
    JoseError,
    ValueError,
    KeyError,
    TypeError,
    AttributeError,
)
#: With these codes, the account or the connection is at fault, not the host.
_ACCOUNT_ERROR_CODES = ("accountDoesNotExist", "badNonce", "serverInternal", "userActionRequired")


class _Network(ClientNetwork):
    """Retries after a 404, which Let's Encrypt answers until its replicas have a new object."""

    #: The latest response is kept because the library's errors lack the status and the headers.
    last_response: requests.Response | None = None

    def record(self, response: requests.Response, **_: object) -> None:
        self.last_response = response

    def post(self, *args: object, **kwargs: object) -> requests.Response:
        if self.account:
            for pause_s in _NOT_FOUND_PAUSES_S:
                try:
                    return super().post(*args, **kwargs)
                except messages.Error:
                    last = self.last_response
                    if last is None or last.status_code != HTTPStatus.NOT_FOUND:
                        raise
                time.sleep(pause_s)
        return super().post(*args, **kwargs)


def new_key() -> tuple[str, str]:
    """As `Acme.new_key`."""
    key = ec.generate_private_key(ec.SECP256R1())
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    return pem, b64encode(JWKEC(key=key).thumbprint()).decode()


def register(account: Account) -> str:
    """As `Acme.register`."""
    with _open_client(account) as client:
        if account_url := _find_account_url(client, account.email):
            return account_url
        binding = None
        if account.binding:
            public_key = JWK.load(account.key.encode()).public_key()
            binding = messages.ExternalAccountBinding.from_data(
                public_key, *account.binding, client.directory
            )
        elif client.external_account_required():
            text = "the CA wants an external account: name its secret with --acme-binding"
            raise AcmeError(text, is_down=True)
        registration = messages.NewRegistration.from_data(
            email=account.email, terms_of_service_agreed=True, external_account_binding=binding
        )
        try:
            return str(client.new_account(registration).uri)
        except errors.ConflictError as conflict:
            return conflict.location


def _find_account_url(client: ClientV2, email: str) -> str:
    """Return the URL of the key's account, or "" if the key has none.

    Registering again is no alternative, because a CA may refuse a binding that was already used.
    """
    empty_registration = messages.RegistrationResource(body=messages.Registration())
    try:
        registration = client.query_registration(empty_registration)
    except messages.Error:
        return ""
    # Let's Encrypt stores no email addresses.
    if registration.body.emails and email not in registration.body.emails:
        try:
            client.update_registration(registration, messages.Registration.from_data(email=email))
        except messages.Error as error:
            log.warning(
                "the CA keeps the account's old address", extra={"reason": _describe_error(error)}
            )
    return str(registration.uri)


def order(account: Account, host: str, key: str) -> str:
    """As `Acme.order`."""
    with _open_client(account) as client:
        return str(client.new_order(crypto_util.make_csr(key.encode(), [host])).uri)


def fetch_dns_value(account: Account, url: str) -> str:
    """As `Acme.fetch_dns_value`.  An order has one name, and so one authorization."""
    with _open_client(account) as client:
        body = messages.Order.from_json(_read(client, url).json())
        if body.status != messages.STATUS_PENDING:
            return ""
        authorization = _read_authorization(client, body.authorizations[0])
        if authorization.status != messages.STATUS_PENDING:
            return ""
        return str(_get_challenge(authorization, by_dns=True).chall.validation(client.net.key))


def finish(
    account: Account, host: str, key: str, url: str, by_dns: bool = False
) -> tuple[str, str]:
    """As `Acme.finish`.  The order's state says what is left to do."""
    csr = crypto_util.make_csr(key.encode(), [host])
    with _open_client(account) as client:
        waited_s = 0.0
        is_finalized = False
        answered: set[str] = set()
        while waited_s < _FINISH_TIMEOUT_S:
            answer = _read(client, url)
            body = messages.Order.from_json(answer.json())
            if body.status == messages.STATUS_VALID:
                chain = _read(client, body.certificate).text
                return chain, _read_issuer(chain)
            if body.status == messages.STATUS_READY:
                # A lagging replica still reports "ready", and a second request would fail the
                # order.
                ready = messages.OrderResource(body=body, csr_pem=csr)
                is_finalized = is_finalized or _finalize(client, ready)
            elif body.status != messages.STATUS_PROCESSING:
                for authorization in body.authorizations:
                    _authorize(client, authorization, answered, by_dns)
                if body.status != messages.STATUS_PENDING:
                    raise AcmeError(f"the CA has given up the order: {_describe_error(body.error)}")
            # Retry-After says when the CA will have issued the certificate.  ZeroSSL names a whole
            # day if it cannot verify the name.
            is_pending = body.status == messages.STATUS_PENDING
            pause_s = 1.0 if is_pending else max(1.0, _retry_after(answer))
            waited_s += pause_s
            if waited_s < _FINISH_TIMEOUT_S:
                time.sleep(pause_s)
        if body.status == messages.STATUS_PENDING:
            raise AcmeError(
                f"the CA has not verified its name within {_FINISH_TIMEOUT_S:g} seconds"
            )
        raise AcmeError("the CA is slow to issue it", is_down=True, wait_s=pause_s)


def hint(account: Account, chain: str) -> tuple[Seconds | None, Seconds]:
    """As `Acme.hint`."""
    with _open_client(account) as client:
        renew_at, ask_at = client.renewal_time(chain.encode())
    return (_seconds_until(renew_at) if renew_at else None), _seconds_until(ask_at)


def _finalize(client: ClientV2, ready: messages.OrderResource) -> bool:
    """Ask the CA to issue the certificate, and return whether it accepted the request.

    The CA's replicas may disagree on whether the order is ready.
    """
    try:
        client.begin_finalization(ready)
    except messages.Error as error:
        if error.code != "orderNotReady":
            raise
        return False
    return True


def _read_authorization(client: ClientV2, url: str) -> messages.Authorization:
    document = _read(client, url).json()
    if document["status"] == "expired":  # the library does not know this status
        raise AcmeError("the order has expired")
    authorization: messages.Authorization = messages.Authorization.from_json(document)
    return authorization


def _get_challenge(authorization: messages.Authorization, by_dns: bool) -> messages.ChallengeBody:
    kind = challenges.DNS01 if by_dns else challenges.HTTP01
    for challenge in authorization.challenges:
        if isinstance(challenge.chall, kind):
            return challenge
    raise AcmeError(f"the CA does not offer {kind.typ.upper()} for this name")


def _authorize(client: ClientV2, url: str, answered: set[str], by_dns: bool) -> None:
    """Tell the CA to fetch the challenge, unless it has already been told.

    At Let's Encrypt a challenge stays pending while it is verified, so `answered` collects the URLs
    that were answered.  Raises AcmeError if the verification has failed.
    """
    body = _read_authorization(client, url)
    if body.status == messages.STATUS_VALID:
        return
    challenge = _get_challenge(body, by_dns)
    if body.status == challenge.status == messages.STATUS_PENDING and url not in answered:
        answered.add(url)
        response = challenge.chall.response(client.net.key)
        with contextlib.suppress(errors.ConflictError):  # an earlier leader has answered it
            challenge = client.answer_challenge(challenge, response).body
    # A failure need not end the authorization (RFC 8555, 8.2).  With step-ca it stays pending.
    if challenge.error or body.status != messages.STATUS_PENDING:
        raise AcmeError(f"the CA could not verify its name: {_describe_error(challenge.error)}")


def _read(client: ClientV2, url: str) -> requests.Response:
    """Fetch an object by POST-as-GET, which is a signed request without a payload."""
    no_payload: Any = None
    return client.net.post(url, no_payload, new_nonce_url=client.directory["newNonce"])


@contextlib.contextmanager
def _open_client(account: Account) -> Iterator[ClientV2]:
    """Yield a client for the account, and turn every failure in the block into an AcmeError."""
    relax_libraries()
    with tempfile.NamedTemporaryFile("w") as roots:
        roots.write(account.roots)
        roots.flush()
        # If the host has no CA bundle, `requests` uses its own.
        trusted: Any = roots.name if account.roots else find_roots()
        net = _Network(
            JWK.load(account.key.encode()),
            messages.RegistrationResource(uri=account.url) if account.url else None,
            ES256,
            verify_ssl=trusted or True,
            user_agent=f"swarmd/{__version__}",
            timeout=_REQUEST_TIMEOUT_S,
        )
        net.session.hooks["response"].append(net.record)
        try:
            with net.session:
                yield ClientV2(ClientV2.get_directory(account.directory, net), net)
        except (OSError, x509.ExtensionNotFound, *_MALFORMED_ANSWER_ERRORS) as error:
            raise _convert_error(account, error, net.last_response) from error


def _convert_error(
    account: Account, error: Exception, last_response: requests.Response | None
) -> AcmeError:
    ca = f"the CA at {urlsplit(account.directory).netloc}"
    if isinstance(error, requests.exceptions.SSLError):
        text = f"the TLS of {ca} is not trusted: name a secret with its root in --acme-ca"
        return AcmeError(text, is_down=True)
    # The error of `requests` for invalid JSON is both an OSError and a ValueError.
    is_network_error = isinstance(error, OSError) and not isinstance(error, ValueError)
    if last_response is None or is_network_error:
        return AcmeError(f"{ca} cannot be reached", is_down=True)
    wait_s = _retry_after(last_response)
    if not isinstance(error, messages.Error):
        what = (
            "does not answer as an ACME directory"
            if last_response.ok
            else f"answers {last_response.status_code}"
        )
        return AcmeError(f"{ca} {what}", is_down=True, wait_s=wait_s)
    if error.code == "rateLimited" and last_response.status_code < 500:  # with 503 it is only busy
        return AcmeError(
            f"{ca} limits this swarm: {_describe_error(error)}", wait_s=wait_s or 3600.0
        )
    is_down = last_response.status_code >= 500 or error.code in _ACCOUNT_ERROR_CODES
    return AcmeError(f"{ca} refuses: {_describe_error(error)}", is_down=is_down, wait_s=wait_s)


def _describe_error(error: messages.Error | None) -> str:
    text = (error.detail or error.typ) if error else "it names no reason"
    return one_line(str(text)[:_MAX_ERROR_CHARS]).rstrip(". ")


def _retry_after(answer: requests.Response) -> Seconds:
    """Return the wait that Retry-After asks for, or 0 without a valid header.

    The library's own parser misreads a date that is not in UTC.
    """
    text = answer.headers.get("Retry-After", "0")
    try:
        if text.isdecimal():
            return float(text[:9])
        return max(0, _seconds_until(parsedate_to_datetime(text)))
    except ValueError, OverflowError:
        return 0.0


def _seconds_until(moment: datetime) -> Seconds:
    """Return the seconds until `moment`.  The library's naive datetimes are in local time."""
    return (moment.astimezone(UTC) - datetime.now(UTC)).total_seconds()  # noqa: TID251


def _read_issuer(chain: str) -> str:
    name = x509.load_pem_x509_certificate(chain.encode()).issuer
    kinds = (NameOID.ORGANIZATION_NAME, NameOID.COMMON_NAME)
    names = (
        str(attribute.value) for kind in kinds for attribute in name.get_attributes_for_oid(kind)
    )
    return one_line(next(names, "ACME")[:64])
