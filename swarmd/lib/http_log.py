"""The logger for HTTP servers that anybody may reach.

aiohttp logs a traceback for each malformed request, with the offending line.  A stranger could fill
the journal that way, until it drops the lines that matter.
"""

import logging

from aiohttp.http import HttpProcessingError
from aiohttp.web import RequestPayloadError


def _is_own_failure(record: logging.LogRecord) -> bool:
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError | RequestPayloadError)


def server_logger() -> logging.Logger:
    """Return a logger for aiohttp's server that omits malformed requests."""
    logger = logging.getLogger("aiohttp.server.public")
    logger.addFilter(_is_own_failure)
    return logger
