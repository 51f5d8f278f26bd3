"""Serves the console's static files, compressed once, with headers that restrict the page."""

import base64
import gzip
import hashlib
import re
from pathlib import Path

from aiohttp import web

STATIC = Path(__file__).with_name("static")
_TYPES = {
    ".html": "text/html",
    ".js": "text/javascript",
    ".css": "text/css",
    ".svg": "image/svg+xml",
}


class Asset:
    """One file in memory."""

    def __init__(self, file: Path) -> None:
        self._type = _TYPES[file.suffix]
        self.compressed = gzip.compress(file.read_bytes(), compresslevel=9, mtime=0)
        self._tag = f'W/"{hashlib.sha256(self.compressed).hexdigest()[:16]}"'

    async def serve(self, request: web.Request) -> web.Response:
        """The file, or 304 if the browser has it."""
        headers = {"ETag": self._tag, "Cache-Control": "no-cache", "Vary": "Accept-Encoding"}
        if request.headers.get("If-None-Match") == self._tag:
            return web.Response(status=304, headers=headers)
        body = self.compressed
        if "gzip" in request.headers.get("Accept-Encoding", ""):
            headers["Content-Encoding"] = "gzip"
        else:
            body = gzip.decompress(body)
        return web.Response(body=body, headers=headers, content_type=self._type, charset="utf-8")


def load() -> dict[str, Asset]:
    """All files by URL path.  No request ever names a file on disk."""
    return {
        f"/{file.relative_to(STATIC)}".removesuffix("index.html"): Asset(file)
        for file in STATIC.rglob("*")
        if file.suffix in _TYPES
    }


def security_headers() -> dict[str, str]:
    """Return the headers that confine the page.

    It runs only its own scripts, talks only to the console, and cannot be framed.
    """
    (import_map,) = re.findall(rb'"importmap">(.*?)<', (STATIC / "index.html").read_bytes())
    digest = base64.b64encode(hashlib.sha256(import_map).digest()).decode()
    policy = (
        "default-src 'none'",
        f"script-src 'self' 'sha256-{digest}'",
        "style-src 'self' 'unsafe-inline'",  # xterm.js writes style elements
        "img-src 'self'",
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
    )
    return {
        "Content-Security-Policy": "; ".join(policy),
        "Cross-Origin-Opener-Policy": "same-origin",
        "Cross-Origin-Resource-Policy": "same-origin",
        "Referrer-Policy": "same-origin",
        "X-Content-Type-Options": "nosniff",
        "Cache-Control": "no-store",
    }
