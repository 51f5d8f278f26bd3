"""A response with a cached head is the one that aiohttp would write."""

import asyncio

import aiohttp
import pytest
from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import StreamWriter
from aiohttp.test_utils import make_mocked_request

from swarmd.api import respond
from swarmd.api.send import send_response
from swarmd.api.versions import EngineFacts
from tests.unit.api.parts import Swarm, serving


async def test_the_cached_head_equals_the_built_one_and_keeps_the_connection(tmp_path):
    async def inspect(request):
        return respond.json(dict(request.query))

    connections = []

    async def note_connection(*_):
        connections.append(1)

    trace = aiohttp.TraceConfig()
    trace.on_connection_create_end.append(note_connection)
    connector = aiohttp.UnixConnector(f"{tmp_path}/a")
    heads = []
    async with (
        serving("/none", [f"unix://{tmp_path}/a"], Swarm(), {"service_inspect": inspect}),
        aiohttp.ClientSession("http://d", connector=connector, trace_configs=[trace]) as http,
    ):
        for wish in ("keep-alive", "keep-alive", "close"):
            async with http.get("/services/web?a=1&a=2", headers={"Connection": wish}) as answer:
                assert await answer.read() == b'{"a":"1"}\n'
                heads.append(dict(answer.headers))
                assert heads[-1].pop("Date").endswith(" GMT")
    assert heads[2].pop("Connection") == "close"
    assert heads[0] == heads[1] == heads[2]
    assert len(connections) == 1


@pytest.mark.parametrize("field", ["server", "os", "experimental"])
async def test_a_line_break_in_a_header_of_the_engine_is_not_written(field):
    loop = asyncio.get_running_loop()
    writer = StreamWriter(BaseProtocol(loop), loop)  # any write raises ConnectionError
    request = make_mocked_request("GET", "/info", writer=writer)
    facts = EngineFacts(**{field: "a\rOther: b"})
    with pytest.raises(ValueError, match="header injection"):
        await send_response(request, respond.json({}), facts, is_last=False)
