"""The helpers of `test_networks` that other tests use too."""

from typing import Any

import msgspec
import pytest

from swarmd.api import respond
from swarmd.api.message import Response
from swarmd.engine.version import NEWEST_API, ApiVersion
from swarmd.errors import (
    SwarmError,
)
from tests.unit.api.fake_cluster import Api, request


async def listed(api: Api, version: ApiVersion = NEWEST_API) -> list[dict[str, Any]]:
    documents = await api.nouns.networks.list(request(version=version))
    return [msgspec.json.decode(document) for document in documents]


async def create(api: Api, body: object) -> str:
    answer = await api.nouns.networks.create(request(body=body))
    assert answer.status == 201
    assert isinstance(answer.body, bytes)
    document = msgspec.json.decode(answer.body)
    assert document["Warning"] == ""
    return str(document["Id"])


async def refusal(api: Api, body: object) -> Response:
    with pytest.raises(SwarmError) as raised:
        await api.nouns.networks.create(request(body=body))
    return respond.refusal(raised.value)
