"""Implements the interface `Prometheus` with instant queries over HTTP."""

import math
from typing import Any

import aiohttp
import msgspec

from swarmd.errors import UnavailableError
from swarmd.lib.decoding import UNREADABLE
from swarmd.lib.reading import up_to
from swarmd.linux.thread import run_in_new_thread
from swarmd.net.contexts import public_context
from swarmd.ports import Seconds

ANSWER_S: Seconds = 3.0
MOST_BYTES = 256 << 10


class _Data(msgspec.Struct, frozen=True, rename="camel"):
    result_type: str = ""
    result: tuple[Any, ...] = ()


class _Answer(msgspec.Struct, frozen=True):
    status: str
    error: str = ""
    data: _Data = _Data()


class HTTPPrometheus:
    """See `ports.Prometheus`."""

    async def query(self, url: str, expression: str) -> float:
        """See `Prometheus`."""
        is_https = url.lower().startswith("https:")
        context = await run_in_new_thread("CA bundle", public_context) if is_https else None
        try:
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=ANSWER_S)) as session,
                session.get(
                    f"{url}/api/v1/query",
                    params={"query": expression},
                    allow_redirects=False,
                    ssl=context or True,
                ) as answer,
            ):
                body = await up_to(MOST_BYTES, answer.content.iter_any())
        except (aiohttp.ClientError, OSError, ValueError) as error:
            why = getattr(error, "strerror", "") or type(error).__name__
            raise UnavailableError(
                f"Prometheus at {url} does not answer ({why}): check that the managers can reach it"
            ) from error
        return number_in(url, answer.status, body)


def number_in(url: str, status: int, body: bytes) -> float:
    """Return the single number in a response from `url`.  Raises UnavailableError."""
    try:
        return _read_number(url, msgspec.json.decode(body, type=_Answer))
    except (*UNREADABLE, OverflowError, ValueError, LookupError, TypeError) as error:
        raise UnavailableError(
            f"{url} did not return a single number (HTTP {status}): check the URL and the query"
        ) from error


def _read_number(url: str, answer: _Answer) -> float:
    result = answer.data.result
    if answer.status != "success":
        raise UnavailableError(f"Prometheus at {url} refused the query: {answer.error[:200]}")
    if answer.data.result_type != "scalar":
        if len(result) != 1:
            advice = "several series: use sum()" if result else "no data: add `or vector(0)`"
            raise UnavailableError(f"the query to Prometheus at {url} returned {advice}")
        result = result[0]["value"]
    value = float(result[1])  # A sample is [timestamp, value].
    if not math.isfinite(value):
        raise UnavailableError(
            f"the query to Prometheus at {url} returned {value}: look for a division by zero"
        )
    return value
