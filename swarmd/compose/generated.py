"""Reads the key `x-swarmd-generate`, which has the swarm generate a secret's data."""

import json
from collections.abc import Mapping

from swarmd.compose.format import shapes
from swarmd.compose.format.json_schema import accepts, describe, either, mapping_of, string_matching
from swarmd.compose.reading.document import Json, Place
from swarmd.compose.reading.interpolate import plain
from swarmd.errors import InvalidArgumentError
from swarmd.model.generators import JWT_PREFIX, RANDOM_PATTERN, JwtGenerator, parse_generator

GENERATE = "x-swarmd-generate"
_JWT_ADVICE = "write a token as {kind: jwt, key: SECRET, claims: {...}}"


@accepts(lambda: mapping_of({}))
def _claims(value: Json, at: Place) -> Json:
    return plain(shapes.mapped(value, at))


_JWT = shapes.fields({"kind": shapes.one_of("jwt"), "key": shapes.text, "claims": _claims})


@accepts(lambda: either(string_matching(RANDOM_PATTERN), describe(_JWT)))
def generator(value: Json, at: Place) -> Json:
    """Read a generator: `KIND[:LENGTH]`, or the mapping that describes a signed token."""
    if isinstance(value, dict):
        return _JWT(value, at)
    text = shapes.text(value, at)
    if f"{text}:".startswith(JWT_PREFIX):
        raise at.refusal(_JWT_ADVICE)
    return _normalize(text, at)


def convert_generator(declared: object, keys: Mapping[str, str], at: Place) -> str:
    """Return a generator as the API takes it.  Raises ComposeError.

    `keys` maps the secrets that can sign a token to their full names.
    """
    if not isinstance(declared, dict):
        return str(declared)
    if not declared.keys() >= {"kind", "key"}:
        raise at.refusal(_JWT_ADVICE)
    if declared["key"] not in keys:
        raise (at / "key").refusal(
            "name another secret of this file that is not external, a template or a token"
        )
    claims = json.dumps(declared.get("claims", {}))
    return _normalize(str(JwtGenerator(keys[declared["key"]], claims)), at)


def get_key_name(secret: Mapping[str, object]) -> str:
    """Return the name of the secret that signs this one, or "" if this one is not a token."""
    declared = secret.get(GENERATE)
    return str(declared.get("key", "")) if isinstance(declared, dict) else ""


def _normalize(text: str, at: Place) -> str:
    try:
        return str(parse_generator(text))
    except InvalidArgumentError as error:
        raise at.refusal(str(error)) from error
