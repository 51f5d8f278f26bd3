"""Builds responses in Docker's form: JSON that ends in a newline, and `{"message": ...}` errors."""

from collections.abc import AsyncGenerator
from urllib.parse import quote

import msgspec

from swarmd.api.message import Response
from swarmd.defaults import ERROR_CODE_HEADER, MISSING_GRANTS_HEADER
from swarmd.errors import ErrorCode, NotPermittedError, SwarmError
from swarmd.lib.advice import encode_advice
from swarmd.wire.errors import message_of, status_of

JSON_HEADERS = {"Content-Type": "application/json"}
#: Clients and proxies refuse a response with long headers.
_MAX_GRANTS_CHARS = 2000
_CODES = {
    400: ErrorCode.INVALID_ARGUMENT,
    403: ErrorCode.NOT_PERMITTED,
    404: ErrorCode.NOT_FOUND,
    429: ErrorCode.UNAVAILABLE,
}


def json(value: object, *, status: int = 200) -> Response:
    """A JSON response with `value`.  Use `msgspec.Raw` for parts that are already encoded."""
    return Response(status=status, headers=JSON_HEADERS, body=msgspec.json.encode(value) + b"\n")


def encoded(body: bytes, *, status: int = 200) -> Response:
    """A response with JSON that is already encoded."""
    return Response(status=status, headers=JSON_HEADERS, body=body.rstrip(b"\n") + b"\n")


def empty(status: int = 200) -> Response:
    """A response without a body, as Docker sends for an update or a removal."""
    return Response(status=status)


def stream(body: AsyncGenerator[bytes], content_type: str) -> Response:
    """A body of unknown length, sent as it comes."""
    return Response(headers={"Content-Type": content_type}, body=body)


def error(status: int, message: str, code: ErrorCode | None = None) -> Response:
    """An error response in Docker's format.  Without a `code`, the status implies one."""
    code = code or _CODES.get(status, ErrorCode.UNKNOWN)
    return add_code(json({"message": message}, status=status), code)


def add_code(response: Response, code: ErrorCode) -> Response:
    """Return the error response with its code in a header."""
    return _add_header(response, ERROR_CODE_HEADER, code.value)


def _add_header(response: Response, name: str, value: str) -> Response:
    return msgspec.structs.replace(response, headers={**response.headers, name: value})


def refusal(problem: SwarmError) -> Response:
    """Return the error response for a request that raised `problem`."""
    advice = problem.advice
    body = {"message": message_of(problem), **(encode_advice(advice) if advice.steps else {})}
    response = add_code(json(body, status=status_of(problem)), problem.code)
    grants = quote(str(problem.missing_grants)) if isinstance(problem, NotPermittedError) else ""
    if 0 < len(grants) < _MAX_GRANTS_CHARS:
        return _add_header(response, MISSING_GRANTS_HEADER, grants)
    return response
