"""The calls of the Acme port, by the `acme` library.  They block."""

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
from swarmd.linux.ca_roots import find_roots
from swarmd.ports import Seconds
from swarmd.ports.acme import Account, AcmeError

log = logging.getLogger(__name__)

_ANSWER_S = 30
#: How long `finish` waits for the CA's work.
_FINISH_S: Seconds = 90.0
#: The pauses before a request that got 404 is sent again.
_NOT_FOUND_PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0)
_TEXT_CHARS = 300
#: What the library raises for an answer that is not ACME.
_MALFORMED = (errors.Error, JoseError, ValueError, KeyError, TypeError, AttributeError)
#: The account or the connection is at fault, not the host.
_OF_ACCOUNT = ("accountDoesNotExist", "badNonce", "serverInternal", "userActionRequired")


class _Network(ClientNetwork):
    """Waits for a new object: Let's Encrypt answers 404 until its replicas have it."""

    #: the library's errors lack the status and the headers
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
    with _client(account) as client:
        if known := _known_account(client, account.email):
            return known
        binding = None
        if account.binding:
            public = JWK.load(account.key.encode()).public_key()
            binding = messages.ExternalAccountBinding.from_data(
                public, *account.binding, client.directory
            )
        elif client.external_account_required():
            text = "the CA wants an external account: name its secret with --acme-binding"
            raise AcmeError(text, is_down=True)
        asked = messages.NewRegistration.from_data(
            email=account.email, terms_of_service_agreed=True, external_account_binding=binding
        )
        try:
            return str(client.new_account(asked).uri)
        except errors.ConflictError as made:
            return made.location


def _known_account(client: ClientV2, email: str) -> str:
    """The URL of the key's account, if it has one.  A CA may refuse a binding that was used."""
    nobody = messages.RegistrationResource(body=messages.Registration())
    try:
        known = client.query_registration(nobody)
    except messages.Error:
        return ""
    # Let's Encrypt keeps no addresses.
    if known.body.emails and email not in known.body.emails:
        try:
            client.update_registration(known, messages.Registration.from_data(email=email))
        except messages.Error as error:
            log.warning(
                "the CA keeps the account's old address", extra={"reason": _describe_error(error)}
            )
    return str(known.uri)


def order(account: Account, host: str, key: str) -> str:
    """As `Acme.order`."""
    with _client(account) as client:
        return str(client.new_order(crypto_util.make_csr(key.encode(), [host])).uri)


def fetch_dns_value(account: Account, url: str) -> str:
    """As `Acme.fetch_dns_value`.  An order has one name, and so one authorization."""
    with _client(account) as client:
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
    request = crypto_util.make_csr(key.encode(), [host])
    with _client(account) as client:
        waited_s = 0.0
        is_finalized = False
        answered: set[str] = set()
        while waited_s < _FINISH_S:
            answer = _read(client, url)
            body = messages.Order.from_json(answer.json())
            if body.status == messages.STATUS_VALID:
                chain = _read(client, body.certificate).text
                return chain, _issuer(chain)
            if body.status == messages.STATUS_READY:
                # A replica that lags still says so, and a second request would fail the order.
                ready = messages.OrderResource(body=body, csr_pem=request)
                is_finalized = is_finalized or _finalize(client, ready)
            elif body.status != messages.STATUS_PROCESSING:
                for authorization in body.authorizations:
                    _authorize(client, authorization, answered, by_dns)
                if body.status != messages.STATUS_PENDING:
                    raise AcmeError(f"the CA has given up the order: {_describe_error(body.error)}")
            # The header says when it will have issued.  ZeroSSL names a day if it cannot verify.
            pause_s = max(
                1.0, 0 if body.status == messages.STATUS_PENDING else _retry_after(answer)
            )
            if (waited_s := waited_s + pause_s) < _FINISH_S:
                time.sleep(pause_s)
        if body.status == messages.STATUS_PENDING:
            raise AcmeError(f"the CA has not verified its name within {_FINISH_S:g} seconds")
        raise AcmeError("the CA is slow to issue it", is_down=True, wait_s=pause_s)


def hint(account: Account, chain: str) -> tuple[Seconds | None, Seconds]:
    """As `Acme.hint`."""
    with _client(account) as client:
        renew_at, ask_at = client.renewal_time(chain.encode())
    return (_until(renew_at) if renew_at else None), _until(ask_at)


def _finalize(client: ClientV2, ready: messages.OrderResource) -> bool:
    """Whether the CA has accepted it.  Its replicas may disagree on whether the order is ready."""
    try:
        client.begin_finalization(ready)
    except messages.Error as error:
        if error.code != "orderNotReady":
            raise
        return False
    return True


def _read_authorization(client: ClientV2, url: str) -> messages.Authorization:
    found = _read(client, url).json()
    if found["status"] == "expired":  # the library does not know this status
        raise AcmeError("the order has expired")
    authorization: messages.Authorization = messages.Authorization.from_json(found)
    return authorization


def _get_challenge(authorization: messages.Authorization, by_dns: bool) -> messages.ChallengeBody:
    kind = challenges.DNS01 if by_dns else challenges.HTTP01
    for challenge in authorization.challenges:
        if isinstance(challenge.chall, kind):
            return challenge
    raise AcmeError(f"the CA does not offer {kind.typ.upper()} for this name")


def _authorize(client: ClientV2, url: str, answered: set[str], by_dns: bool) -> None:
    """Tell the CA to fetch the challenge, unless it has.  Raises AcmeError if that has failed.

    At Let's Encrypt a challenge stays pending meanwhile, so `answered` collects the URLs.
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
    nothing: Any = None
    return client.net.post(url, nothing, new_nonce_url=client.directory["newNonce"])


@contextlib.contextmanager
def _client(account: Account) -> Iterator[ClientV2]:
    """Turns every failure within into an AcmeError."""
    with tempfile.NamedTemporaryFile("w") as roots:
        roots.write(account.roots)
        roots.flush()
        # Without the host's roots, `requests` has its own.
        trusted: Any = roots.name if account.roots else find_roots()
        net = _Network(
            JWK.load(account.key.encode()),
            messages.RegistrationResource(uri=account.url) if account.url else None,
            ES256,
            verify_ssl=trusted or True,
            user_agent=f"swarmd/{__version__}",
            timeout=_ANSWER_S,
        )
        net.session.hooks["response"].append(net.record)
        try:
            with net.session:
                yield ClientV2(ClientV2.get_directory(account.directory, net), net)
        except (OSError, x509.ExtensionNotFound, *_MALFORMED) as error:
            raise _failure(account, error, net.last_response) from error


def _failure(account: Account, error: Exception, last: requests.Response | None) -> AcmeError:
    ca = f"the CA at {urlsplit(account.directory).netloc}"
    if isinstance(error, requests.exceptions.SSLError):
        text = f"the TLS of {ca} is not trusted: name a secret with its root in --acme-ca"
        return AcmeError(text, is_down=True)
    if last is None or (isinstance(error, OSError) and not isinstance(error, ValueError)):
        return AcmeError(f"{ca} cannot be reached", is_down=True)
    wait_s = _retry_after(last)
    if not isinstance(error, messages.Error):
        what = "does not answer as an ACME directory" if last.ok else f"answers {last.status_code}"
        return AcmeError(f"{ca} {what}", is_down=True, wait_s=wait_s)
    if error.code == "rateLimited" and last.status_code < 500:  # with 503 it is only busy
        return AcmeError(
            f"{ca} limits this swarm: {_describe_error(error)}", wait_s=wait_s or 3600.0
        )
    is_down = last.status_code >= 500 or error.code in _OF_ACCOUNT
    return AcmeError(f"{ca} refuses: {_describe_error(error)}", is_down=is_down, wait_s=wait_s)


def _describe_error(error: messages.Error | None) -> str:
    text = (error.detail or error.typ) if error else "it names no reason"
    return one_line(str(text)[:_TEXT_CHARS]).rstrip(". ")


def _retry_after(answer: requests.Response) -> Seconds:
    """0 without a valid header.  The library misreads a date outside of UTC."""
    text = answer.headers.get("Retry-After", "0")
    try:
        return float(text[:9]) if text.isdecimal() else max(0, _until(parsedate_to_datetime(text)))
    except (ValueError, OverflowError):
        return 0.0


def _until(moment: datetime) -> Seconds:
    """A moment without a zone is in the host's, as the library makes them."""
    return (moment.astimezone(UTC) - datetime.now(UTC)).total_seconds()  # noqa: TID251


def _issuer(chain: str) -> str:
    name = x509.load_pem_x509_certificate(chain.encode()).issuer
    kinds = (NameOID.ORGANIZATION_NAME, NameOID.COMMON_NAME)
    found = (
        str(attribute.value) for kind in kinds for attribute in name.get_attributes_for_oid(kind)
    )
    return one_line(next(found, "ACME")[:64])
