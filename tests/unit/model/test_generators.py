"""The values of generated secrets."""

import base64
import re
from random import Random

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.generators import JwtGenerator, parse_generator


@pytest.mark.parametrize(
    ("text", "pattern", "symbols"),
    [
        ("password", "[a-z0-9]{32}", 36),
        ("password:1024", "[a-z0-9]{1024}", 36),
        ("hex:7", "[a-f0-9]{7}", 16),
        ("base64", "[A-Za-z0-9+/]{43}=", 65),
        ("uuid", ".{8}-.{4}-4.{3}-[89ab].{3}-.{12}", 17),
    ],
)
def test_values_have_their_form_and_use_the_whole_alphabet(text, pattern, symbols) -> None:
    random_bytes = Random(1).randbytes
    values = {parse_generator(text).generate(random_bytes).decode() for _ in range(50)}
    assert len(values) == 50
    assert all(re.fullmatch(pattern, value) for value in values)
    assert len(set("".join(values))) == symbols


def test_a_token_equals_the_well_known_example() -> None:
    claims = '{"sub":"1234567890","name":"John Doe","iat":1516239022}'
    _, body, signature = JwtGenerator("key", claims).sign(b"your-256-bit-secret").split(b".")
    assert base64.urlsafe_b64decode(body + b"==").decode() == claims
    assert signature == b"SflKxwRJSMeKKF2QT4fwpMeJf36POk6yJV_adQssw5c"


def test_the_order_of_claims_does_not_matter() -> None:
    assert str(parse_generator('jwt:key:{"b": 1, "a": 2}')) == 'jwt:key:{"a":2,"b":1}'


@pytest.mark.parametrize(
    "text",
    [
        "",
        "pin",
        "hex:0",
        "hex:1025",
        "hex:-1",
        "uuid:8",
        "jwt:key",
        "jwt:key:[]",
        'jwt:key:{"a":NaN}',
        pytest.param("jwt:key:" + "[" * 4000, id="deep"),
    ],
)
def test_a_bad_generator_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgumentError):
        parse_generator(text)
