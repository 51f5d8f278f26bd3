"""Proxies the requests that only the engine handles.

Nothing is buffered: bodies stream both ways at the pace of the slower end.  Headers are sent at
once, because `docker run` waits for those of `/wait` before it starts the container.  Repeated
headers and percent-encoding are preserved.  If the client disconnects, its request to the engine is
aborted.  If the engine disconnects, the client's connection is aborted, so a truncated body never
looks complete.
"""

from collections.abc import AsyncIterator, Mapping

from aiohttp import HttpVersion11, web

from swarmd.api.proxy.hijack import cut
from swarmd.api.proxy.upstream import Upstream, end_to_end
from swarmd.errors import EngineError


async def relay(
    request: web.BaseRequest, upstream: Upstream, path: str, headers: Mapping[str, str]
) -> web.StreamResponse:
    """Stream the engine's response for `path` (with version and query) to the client.

    `headers` override the engine's.  Raises EngineError with status 0 if the engine did not
    respond; nothing has been sent in that case.
    """
    response: web.StreamResponse | None = None
    try:
        async with upstream.request(
            request.method, path, headers=end_to_end(request.headers), body=_body(request)
        ) as answer:
            response = web.StreamResponse(status=answer.status, reason=answer.reason)
            for name, value in end_to_end(answer.headers):
                response.headers.add(name, value)
            response.headers.update(headers)
            if _is_chunked(request, response):
                response.enable_chunked_encoding()
            await response.prepare(request)
            async for chunk in answer.content.iter_any():
                await response.write(chunk)
            await response.write_eof()
    except EngineError:
        if response is None or not response.prepared:
            raise
        return cut(request)
    return response


def _body(request: web.BaseRequest) -> AsyncIterator[bytes] | None:
    """Return the client's body as a stream, or None so that no body is announced."""
    return request.content.iter_any() if request.body_exists else None


def _is_chunked(request: web.BaseRequest, response: web.StreamResponse) -> bool:
    """Whether the body has no length of its own.  HTTP/1.0 ends it by closing instead."""
    has_body = request.method != "HEAD" and response.status not in (204, 304)
    return (
        has_body and "Content-Length" not in response.headers and request.version >= HttpVersion11
    )
