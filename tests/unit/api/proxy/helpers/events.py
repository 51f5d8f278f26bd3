"""The helpers of `test_events` that other tests use too."""

import asyncio

from aiohttp import web

from tests.unit.engine.fake import FakeEngine, says


class Engine:
    """Tells of its past when asked until now, and streams what the test feeds it."""

    def __init__(self, fake: FakeEngine) -> None:
        self.fake = fake
        self.past: list[bytes] = []
        #: pieces of the live stream; empty = it ends
        self.live: asyncio.Queue[bytes] = asyncio.Queue()
        self.is_streaming = asyncio.Event()
        self.is_cut = asyncio.Event()
        self.spans: list[tuple[str, str]] = []
        self.accepted: list[str | None] = []
        fake.on("GET /events", lambda: self._answer)

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        query = request.query
        self.accepted.append(request.headers.get("Accept"))
        self.spans.append((query["since"], query.get("until", "")))
        if len(self.spans) == 1:
            return says(b"".join(self.past))
        response = web.StreamResponse()
        response.enable_chunked_encoding()
        await response.prepare(request)
        self.is_streaming.set()
        try:
            while piece := await self.live.get():
                await response.write(piece)
        except ConnectionError:
            self.is_cut.set()
            raise
        await response.write_eof()
        return response
