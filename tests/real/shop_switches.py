"""Wraps the shop's web app in its container.  A file in /tmp switches a fault on.

`/tmp/500` fails every order.  With `/tmp/oom`, a worker's third order exceeds the memory limit.
`/health` always answers.
"""

import itertools
from pathlib import Path

import web

_LEAK_BYTES = 256 << 20
_orders = itertools.count(1)


def fail_orders(request, start_response):
    if request["PATH_INFO"] == "/health":
        return web.application(request, start_response)
    start_response("500 Internal Server Error", [("Content-Length", "0")])
    return []


def application(request, start_response):
    if Path("/tmp/500").exists():
        return fail_orders(request, start_response)
    if Path("/tmp/oom").exists() and request["PATH_INFO"] == "/orders" and next(_orders) % 3 == 0:
        request["leak"] = b"x" * _LEAK_BYTES
    return web.application(request, start_response)
