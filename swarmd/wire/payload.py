"""Secrets and configs in Docker's JSON.  A secret's data is decoded, but never encoded.

Source: moby api/types/swarm/secret.go and config.go; Go's encoding/base64.
"""

import binascii
import re

import msgspec

from swarmd.errors import BadRequestError
from swarmd.lib.redact import redacted
from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.payload import Config, Payload, PayloadSpec
from swarmd.model.spec import Driver
from swarmd.wire.codec import decode, to_docker
from swarmd.wire.times import rfc3339

_PADDED = re.compile(r"(?:[A-Za-z0-9+/]{4})*+(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)")
_NO_BASE64 = re.compile(r"[^A-Za-z0-9+/]")
_LINE_ENDS = str.maketrans("", "", "\r\n")


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """A client's request to create or update a secret or config."""

    spec: PayloadSpec
    #: Empty if the request has no data.
    data: bytes = b""
    #: For a secret, the driver that is to keep the data.
    driver: Driver | None = None

    def __repr__(self) -> str:
        return f"Asked({self.spec.name}, {len(self.data)} bytes)"


class _Body(Record, frozen=True, kw_only=True):
    name: str = ""
    labels: Labels = NO_LABELS
    data: str = ""
    driver: Driver | None = None
    templating: Driver | None = None
    generator: str = ""

    def __repr__(self) -> str:
        return redacted(self, "data")


def decode_spec(body: bytes) -> Asked:
    """Decode the spec and data of a secret or config.  Raises msgspec.DecodeError, BadRequestError."""
    request = decode(body, _Body)
    return Asked(
        spec=PayloadSpec(
            name=request.name,
            labels=request.labels,
            templating=request.templating,
            generator=request.generator,
        ),
        data=_decode_base64(request.data),
        driver=request.driver,
    )


def _decode_base64(text: str) -> bytes:
    """Decode base64 as Go does: in whole groups of four with their padding, ignoring line ends."""
    plain = text.translate(_LINE_ENDS)
    try:
        return binascii.a2b_base64(plain, strict_mode=True)
    except ValueError:  # also for what is not ASCII
        pass
    raise BadRequestError(
        f"invalid JSON: illegal base64 data at input byte {_find_illegal_offset(plain)}"
    )


def _find_illegal_offset(text: str) -> int:
    """Return the offset that Go reports for invalid base64.

    That is the end of the padding, or else the first invalid character, or else the last group.
    """
    if padded := _PADDED.match(text):
        return padded.end()
    if invalid_character := _NO_BASE64.search(text):
        return invalid_character.start()
    return len(text) - len(text) % 4


def encode(payload: Payload) -> bytes:
    """Encode a secret or config for `inspect`; a secret's data is left out."""
    meta = payload.meta
    spec = payload.spec
    data = {"Data": payload.data} if isinstance(payload, Config) else {}
    templating = {"Templating": to_docker(spec.templating)} if spec.templating else {}
    generator = {"Generator": spec.generator} if spec.generator else {}
    return msgspec.json.encode(
        {
            "ID": payload.id,
            "Version": {"Index": meta.version},
            "CreatedAt": rfc3339(meta.created_at),
            "UpdatedAt": rfc3339(meta.updated_at),
            "Spec": {"Name": spec.name, "Labels": spec.labels, **data, **templating, **generator},
        }
    )
