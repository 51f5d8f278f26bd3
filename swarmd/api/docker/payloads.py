"""`/secrets` and `/configs`: create, list, inspect, update, remove.

The code calls both kinds payloads. Unlike in Docker, an update may bring new data, which is stored
as a new revision under the same name.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.access.ownership import sees
from swarmd.api.cluster import Call, CallHandler, Decide
from swarmd.api.listing import encoded_list
from swarmd.api.message import Response
from swarmd.api.read import Filters, read_filters, read_json, read_object_version
from swarmd.api.writes import payload as decide_payload
from swarmd.api.writes.generated import check_limited_replacement, fill_secret
from swarmd.errors import BadRequestError
from swarmd.model.generators import parse_generator
from swarmd.model.ids import ConfigID, SecretID
from swarmd.model.payload import KEY_BYTES, Config, Payload, PayloadSpec, Secret, has_data, seal
from swarmd.model.user import Rights
from swarmd.ports import Crypto, Timestamp
from swarmd.store.entry import Change, Kind
from swarmd.store.find import find_payload
from swarmd.store.view import View
from swarmd.wire.filters import PAYLOAD_KEYS, payload_matches
from swarmd.wire.payload import Asked, decode_spec, encode

_TEMPLATING_SINCE = (1, 37)


class Payloads:
    """The handlers for either secrets or configs."""

    def __init__(self, kind: Kind, crypto: Crypto) -> None:
        self._kind = kind
        self._crypto = crypto

    def handlers(self) -> Mapping[str, CallHandler]:
        """The handlers by route name."""
        return {
            f"{self._kind}_list": self._list,
            f"{self._kind}_create": self._create,
            f"{self._kind}_inspect": self._inspect,
            f"{self._kind}_update": self._update,
            f"{self._kind}_remove": self._remove,
        }

    async def _list(self, call: Call) -> Response:
        """List the newest revision of each name that matches the filters."""
        filters = read_filters(call.request, PAYLOAD_KEYS)
        return await encoded_list(self._encode_matching(call.view, call.rights, filters))

    def _encode_matching(
        self, view: View, rights: Rights, filters: Filters
    ) -> Iterator[bytes | None]:
        payloads: Mapping[SecretID, Secret] | Mapping[ConfigID, Config]
        payloads = view.secrets() if self._kind is Kind.SECRET else view.configs()
        for payload in payloads.values():
            is_shown = payload_matches(payload, filters) and view.newest(payload).id == payload.id
            yield encode(payload) if is_shown and sees(rights, self._kind, payload.spec) else None

    async def _create(self, call: Call) -> Response:
        """Create a secret or config (201).  Its id derives from the request id."""
        requested = self._read_spec(call)
        decide_payload.check(self._kind, requested)
        created = self._build_payload(call, requested)
        await self._write(call, created, partial(decide_payload.create, self._kind))
        return respond.json({"ID": created.id}, status=201)

    async def _inspect(self, call: Call) -> Response:
        """Inspect by id, name or prefix of an id.  An older revision is found by its id."""
        payload = find_payload(call.view, self._kind, call.request.params["id"])
        return respond.encoded(encode(payload))

    async def _update(self, call: Call) -> Response:
        """Change the labels, or store new data under the same name."""
        version = self._read_version(call)
        requested = self._read_spec(call)
        decide_payload.check_update(self._kind, requested)
        new_revision = self._build_payload(call, requested)
        reference = call.request.params["id"]
        update = partial(decide_payload.update, self._kind, reference, version, crypto=self._crypto)
        await self._write(call, new_revision, update)
        return respond.empty()

    async def _remove(self, call: Call) -> Response:
        """Remove a secret or config (204), unless a service uses it."""
        reference = call.request.params["id"]
        # Only root may force it: a limited caller cannot see all data that depends on a secret.
        force = call.request.flag("force") and call.rights.is_root
        await call.write(decide_payload.remove(self._kind, reference, force=force))
        return respond.empty(204)

    async def _write(
        self, call: Call, payload: Payload, make_write: Callable[[Payload], Decide]
    ) -> None:
        """Commit `make_write(payload)`, with generated data if the client asks for that."""

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            if isinstance(payload, Secret) and payload.spec.generator and not has_data(payload):
                generated = fill_secret(view, payload, self._crypto, call.cluster.token)
                return make_write(generated)(view, now)
            changes = make_write(payload)(view, now)
            if not call.rights.is_root:
                check_limited_replacement(view, changes)
            return changes

        await call.write(decide)

    def _read_version(self, call: Call) -> int:
        try:
            return read_object_version(call.request, self._kind)
        except BadRequestError as error:
            # For secrets and configs, Docker's message lacks the details.
            raise BadRequestError(f"invalid {self._kind} version") from error

    def _read_spec(self, call: Call) -> Asked:
        empty_request = Asked(spec=PayloadSpec(name="", labels={}))
        requested = read_json(call.request, decode_spec, empty_request)
        version = call.request.version
        if requested.spec.templating is not None and version < _TEMPLATING_SINCE:
            raise BadRequestError(
                f"{self._kind} templating is not supported on the specified API version: {version}"
            )
        if generator := requested.spec.generator:
            spec = replace(requested.spec, generator=str(parse_generator(generator)))
            return replace(requested, spec=spec)
        return requested

    def _build_payload(self, call: Call, requested: Asked) -> Payload:
        identity = decide_payload.payload_id(self._kind, call.request_id)
        return build_payload(self._kind, identity, requested, self._crypto, call.cluster.token)


def build_payload(
    kind: Kind, identity: str, asked: Asked, crypto: Crypto, token: Callable[[int], bytes]
) -> Payload:
    """Build the revision that a client describes.  A secret's data is sealed at once."""
    if kind is Kind.CONFIG:
        return Config(id=ConfigID(identity), spec=asked.spec, data=asked.data)
    if not asked.data:
        return Secret(id=SecretID(identity), spec=asked.spec)
    key = token(KEY_BYTES)
    sealed = seal(crypto, key, asked.data)
    return Secret(id=SecretID(identity), spec=asked.spec, sealed=sealed, key=key)
