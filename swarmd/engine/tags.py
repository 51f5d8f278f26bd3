"""Asks a registry for the digest of a tag, and for the manifests of an index.

The engine can do that too, but it downloads the manifest, which Docker Hub counts as a pull, and it
drops `Retry-After`.  So swarmd sends a HEAD request itself.  It leaves to the engine whatever needs
the engine's settings or more of the protocol: proxies, mirrors, insecure registries, client
certificates, identity tokens and redirects.  It also asks the engine after a 404, because some
caches return that only for HEAD.  The engine lists an image's platforms, but not their manifests.

No error quotes the body of a response to swarmd's own requests, because whoever deploys an image
chooses the host that is asked.
"""

import asyncio
import base64
import contextlib
import re
import ssl
from collections.abc import AsyncIterator, Mapping
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from pathlib import Path
from urllib.parse import quote

import aiohttp
import msgspec
from yarl import URL

from swarmd.engine.archive import digest_of
from swarmd.engine.calls import EngineCalls
from swarmd.errors import EngineError
from swarmd.lib.decoding import UNREADABLE
from swarmd.lib.printable import one_line
from swarmd.lib.reading import up_to
from swarmd.lib.trust import make_context
from swarmd.ports import Seconds
from swarmd.ports.registries import Manifest, RegistryError

_ACCEPT = (
    "application/vnd.oci.image.index.v1+json, "
    "application/vnd.oci.image.manifest.v1+json, "
    "application/vnd.docker.distribution.manifest.list.v2+json, "
    "application/vnd.docker.distribution.manifest.v2+json"
)
_DIGEST = re.compile("sha256:[0-9a-f]{64}")
_LOOPBACK = re.compile(r"(localhost|127(\.[0-9]{1,3}){3}|\[::1\])(:[0-9]+)?")
_CERTIFICATES = Path("/etc/docker/certs.d")
_REQUEST_TIMEOUT_S: Seconds = 10.0
#: The pause after a 429 without a usable `Retry-After`.  Most registries count over seconds.
_DEFAULT_PAUSE_S: Seconds = 60.0
#: The same pause for Docker Hub, which counts over hours.
_HUB_PAUSE_S: Seconds = 1800.0
_HUB = "docker.io"
_MAX_BODY_BYTES = 256 << 10
_MAX_ERROR_CHARS = 300
_REFUSALS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
_REFUSAL_ADVICE = "check that the tag exists, or run `swarmd registry login`"


class _Platform(msgspec.Struct, frozen=True):
    os: str = ""
    architecture: str = ""
    variant: str = ""

    def __str__(self) -> str:
        variant = f"/{self.variant or 'v7'}" if self.architecture == "arm" else ""
        return f"{self.os}/{self.architecture}{variant}" if self.architecture else ""


class _Descriptor(msgspec.Struct, frozen=True):
    digest: str = ""
    platform: _Platform = _Platform()


class _Index(msgspec.Struct, frozen=True):
    manifests: tuple[_Descriptor, ...] = ()


class _Distribution(msgspec.Struct, frozen=True, rename="pascal"):
    descriptor: _Descriptor
    platforms: tuple[_Platform, ...] | None = None


async def fetch_digest(socket_path: str, image: str, auth: str) -> str:
    """Implement `Registries.fetch_digest`."""
    async with _open_engine(socket_path, image) as engine:
        if not await _is_mirrored(engine, image) and (digest := await _ask_registry(image, auth)):
            return digest
        distribution = await _ask_engine(engine, image, auth)
        return distribution.descriptor.digest


async def fetch_manifests(socket_path: str, image: str, auth: str) -> list[Manifest]:
    """Implement `Registries.fetch_manifests`.  The engine finds a single manifest's platform."""
    digest = image.partition("@")[2]
    async with _open_engine(socket_path, image) as engine:
        body = b""
        if not await _is_mirrored(engine, image):
            _, body = await _request("GET", image, auth)
        with contextlib.suppress(*UNREADABLE):
            entries = msgspec.json.decode(body, type=_Index).manifests
            if entries and digest_of(body) == digest:
                return [Manifest(str(entry.platform), entry.digest) for entry in entries]
        distribution = await _ask_engine(engine, image, auth)
        platforms = distribution.platforms or (_Platform(),)
        return [Manifest(str(platform), digest) for platform in platforms]


@contextlib.asynccontextmanager
async def _open_engine(socket_path: str, image: str) -> AsyncIterator[EngineCalls]:
    """Connect to the engine, and turn its errors into RegistryErrors of the image's registry."""
    host = image.partition("/")[0]
    engine = EngineCalls(socket_path)
    await engine.open()
    try:
        yield engine
    except EngineError as error:
        if error.status == HTTPStatus.TOO_MANY_REQUESTS or "toomanyrequests" in error.message:
            raise _build_limit_error(host, None) from error
        message = one_line(error.message)[:_MAX_ERROR_CHARS]
        if error.status in (*_REFUSALS, HTTPStatus.NOT_FOUND):
            message += f": {_REFUSAL_ADVICE}"
        raise RegistryError(message) from error
    finally:
        await engine.close()


async def _is_mirrored(engine: EngineCalls, image: str) -> bool:
    """Return whether the image is on Docker Hub, and the engine pulls from a mirror of it."""
    if image.partition("/")[0] != _HUB:
        return False
    async with engine.stream("GET", "/info", {}) as answer:
        config = (await _read_object(answer)).get("RegistryConfig")
    return isinstance(config, dict) and bool(config.get("Mirrors"))


async def _ask_registry(image: str, auth: str) -> str:
    """Return the tag's digest, or "" if the engine must be asked.  Raises RegistryError."""
    digest, _ = await _request("HEAD", image, auth)
    return digest if _DIGEST.fullmatch(digest) else ""


async def _request(method: str, image: str, auth: str) -> tuple[str, bytes]:
    """Return a manifest's digest and body, which are both empty if the engine must be asked."""
    host, _, name = image.partition("/")
    repository, _, reference = name.rpartition("@" if "@" in name else ":")
    if (login := _read_login(auth)) is None:
        return "", b""
    server = "registry-1.docker.io" if host == _HUB else host
    # Like the engine, trust the loopback without TLS.
    schemes = ("https", "http") if _LOOPBACK.fullmatch(host) else ("https",)
    for scheme in schemes:
        with contextlib.suppress(aiohttp.ClientError, OSError, ValueError):
            connector = aiohttp.TCPConnector(ssl=await asyncio.to_thread(_load_roots, host))
            timeout = aiohttp.ClientTimeout(total=_REQUEST_TIMEOUT_S)
            async with aiohttp.ClientSession(connector=connector, timeout=timeout) as session:
                url = URL(f"{scheme}://{server}/v2/{repository}/manifests/{reference}")
                return await _Lookup(session, host, repository, login).ask(method, url)
    return "", b""


def _read_login(auth: str) -> dict[str, str] | None:
    """Return the headers for Basic authentication, {} without a login, or None for other logins."""
    try:
        text = base64.urlsafe_b64decode(f"{auth}==") or b"{}"
        fields = msgspec.json.decode(text, type=dict[str, str])
    except (*UNREADABLE, ValueError):
        return None
    fields = {key.lower(): field for key, field in fields.items() if field}
    if "password" not in fields or "identitytoken" in fields:
        has_credentials = bool(fields.keys() - {"serveraddress"})
        return None if has_credentials else {}
    pair = f"{fields.get('username', '')}:{fields['password']}"
    return {"Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}


def _load_roots(host: str) -> ssl.SSLContext:
    context = make_context()
    for certificate in (_CERTIFICATES / host).glob("*.crt"):
        context.load_verify_locations(certificate)
    return context


class _Lookup:
    """Makes the requests for one manifest, including the authentication."""

    def __init__(
        self, session: aiohttp.ClientSession, host: str, repository: str, login: dict[str, str]
    ) -> None:
        self._session = session
        self._host = host
        self._repository = repository
        self._login = login

    async def ask(self, method: str, url: URL) -> tuple[str, bytes]:
        answer, body = await self._send(method, url, {})
        if answer.status == HTTPStatus.UNAUTHORIZED:
            headers = await self._authorize(url, answer.headers.get("WWW-Authenticate", ""))
            if headers is None:
                return "", b""
            answer, body = await self._send(method, url, headers)
        self._check(answer)
        digest = answer.headers.get("Docker-Content-Digest", "")
        return (digest, body) if answer.status == HTTPStatus.OK else ("", b"")

    async def _send(
        self, method: str, url: URL, headers: Mapping[str, str]
    ) -> tuple[aiohttp.ClientResponse, bytes]:
        headers = {"Accept": _ACCEPT, **headers}
        async with self._session.request(
            method, url, headers=headers, allow_redirects=False
        ) as answer:
            return answer, await up_to(_MAX_BODY_BYTES, answer.content.iter_any())

    async def _authorize(self, url: URL, challenge: str) -> dict[str, str] | None:
        """Return the headers that answer a challenge, or None if the engine must be asked."""
        if not challenge.lower().startswith("bearer "):
            return self._login
        fields = dict(re.findall(r'\b(realm|service)="([^"]*)"', challenge))
        realm = URL(fields.pop("realm", ""))
        # The login is sent without TLS only to the registry's own host.
        is_registry_itself = realm.scheme == url.scheme and realm.host == url.host
        if realm.scheme != "https" and not is_registry_itself:
            return None
        realm = realm.update_query(fields | {"scope": f"repository:{self._repository}:pull"})
        async with self._session.get(realm, headers=self._login, allow_redirects=False) as answer:
            self._check(answer)
            grant = await _read_object(answer)
        token = grant.get("token") or grant.get("access_token")
        return {"Authorization": f"Bearer {token}"} if token else None

    def _check(self, answer: aiohttp.ClientResponse) -> None:
        status = answer.status
        if status == HTTPStatus.TOO_MANY_REQUESTS:
            raise _build_limit_error(self._host, _read_pause(answer.headers))
        if status in _REFUSALS:
            raise RegistryError(f"{self._host} answered {status}: {_REFUSAL_ADVICE}")
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise RegistryError(f"{self._host} answered {status}", _read_pause(answer.headers))


async def _read_object(answer: aiohttp.ClientResponse) -> dict[str, object]:
    body = await up_to(_MAX_BODY_BYTES, answer.content.iter_any())
    try:
        return msgspec.json.decode(body, type=dict[str, object])
    except UNREADABLE:
        return {}


def _read_pause(headers: Mapping[str, str]) -> Seconds | None:
    """Return the seconds in `Retry-After`, which may also be a date on the registry's own clock."""
    text = headers.get("Retry-After", "")
    if re.fullmatch("[0-9]{1,12}", text):
        return int(text)
    try:
        end = parsedate_to_datetime(text)
        now = parsedate_to_datetime(headers.get("Date", ""))
        return end.timestamp() - now.timestamp()
    except ValueError, OverflowError:
        return None


def _build_limit_error(host: str, pause_s: Seconds | None) -> RegistryError:
    if pause_s is None:
        pause_s = _HUB_PAUSE_S if host == _HUB else _DEFAULT_PAUSE_S
    advice = "check less often, or run `swarmd registry login` for a higher limit"
    return RegistryError(f"{host} has had too many requests: {advice}", pause_s)


async def _ask_engine(engine: EngineCalls, image: str, auth: str) -> _Distribution:
    host = image.partition("/")[0]
    path = f"/distribution/{quote(image, '/:@')}/json"
    async with engine.stream("GET", path, {}, headers={"X-Registry-Auth": auth}) as answer:
        response = await _read_object(answer)
    with contextlib.suppress(msgspec.ValidationError):
        distribution = msgspec.convert(response, _Distribution)
        if _DIGEST.fullmatch(distribution.descriptor.digest):
            return distribution
    raise RegistryError(f"{host} named no SHA-256 digest")
