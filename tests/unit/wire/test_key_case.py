"""Keys that are read before a body becomes a record match in any case, as in Go."""

import json

import pytest

from swarmd.errors import BadRequestError, UnsupportedError
from swarmd.wire.service import decode_spec
from swarmd.wire.swarm import decode_init, decode_update


@pytest.mark.parametrize("spell", [str.lower, str.upper])
@pytest.mark.parametrize(
    "template",
    [
        {"PluginSpec": {}},
        {"NetworkAttachmentSpec": {}},
        {"ContainerSpec": {"Mounts": [{"ImageOptions": {"Subpath": "a"}}]}},
        {"ContainerSpec": {"Mounts": [{"ClusterOptions": {"a": 1}}]}},
    ],
)
def test_unsupported_fields_are_refused(template, spell):
    with pytest.raises(UnsupportedError):
        decode_spec(spell(json.dumps({"TaskTemplate": template})).encode(), (1, 52))


def test_one_spelling_does_not_hide_another():
    body = b'{"TaskTemplate": {}, "tasktemplate": {"PluginSpec": {}}}'
    with pytest.raises(UnsupportedError):
        decode_spec(body, (1, 52))


def test_an_old_api_drops_each_spelling_of_a_newer_field():
    body = b'{"TaskTemplate": {"ContainerSpec": {%s}}}'
    newer = body % b'"OomScoreAdj": 1, "oomscoreadj": 2'
    assert decode_spec(newer, (1, 45)) == decode_spec(body % b"", (1, 45))


def test_init_reads_its_spec():
    body = b'{"Spec": {"Labels": {"a": "b"}, "CAConfig": {"SigningCACert": "root"}}}'
    assert decode_init(body.lower()) == decode_init(body)


def test_the_last_spelling_wins():
    body = b'{"CAConfig": {"SigningCAKey": "first", "signingcakey": "last"}}'
    assert decode_update(body).signing_key == "last"


def test_the_protocol_of_an_external_ca_is_checked():
    with pytest.raises(BadRequestError, match="invalid protocol"):
        decode_update(b'{"caconfig": {"externalcas": [{"protocol": "other"}]}}')
