"""Writes a response whose body is in memory.

Most responses are short JSON on a connection that stays open.  Their heads differ only in date and
length, so they are cached: building an aiohttp response takes longer than many a handler.
"""

from functools import lru_cache

from aiohttp import HttpVersion11, web
from aiohttp.helpers import rfc822_formatted_time

from swarmd.api.message import Response
from swarmd.api.proxy.hijack import Spent
from swarmd.api.respond import JSON_HEADERS
from swarmd.api.versions import EngineFacts

#: A body up to this size is joined to the cached head.  Copying a longer one would cost too much.
_MAX_SHORT_BYTES = 64 * 1024


class _Sent(Spent):
    """Tells aiohttp that the response is written, and that the connection stays open."""

    keep_alive = True


_SENT = _Sent()


async def send_response(
    request: web.BaseRequest, response: Response, facts: EngineFacts, *, is_last: bool
) -> web.StreamResponse:
    """Write the response, and return what aiohttp expects of a handler."""
    body = response.body
    assert isinstance(body, bytes)
    is_short_json = response.headers == JSON_HEADERS and len(body) <= _MAX_SHORT_BYTES
    stays_open = request.version == HttpVersion11 and request.keep_alive and not is_last
    fits_cached_head = (
        response.status == 200 and is_short_json and stays_open and request.method != "HEAD"
    )
    if fits_cached_head and (head := _encode_head(facts, rfc822_formatted_time())):
        await request.writer.write_eof(b"%bContent-Length: %d\r\n\r\n%b" % (head, len(body), body))
        return _SENT
    headers = {**facts.headers, **response.headers}
    aiohttp_response = web.Response(status=response.status, headers=headers, body=body)
    if is_last:
        aiohttp_response.force_close()
    await aiohttp_response.prepare(request)
    await aiohttp_response.write_eof()
    return aiohttp_response


@lru_cache(maxsize=1)
def _encode_head(facts: EngineFacts, date: str) -> bytes | None:
    """Encode the status line and all headers except Content-Length.

    Return None if a header's value is not printable, so that aiohttp checks the value.
    """
    headers = {**facts.headers, **JSON_HEADERS, "Date": date}
    if not all(value.isprintable() for value in headers.values()):
        return None
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 200 OK\r\n{lines}".encode()
