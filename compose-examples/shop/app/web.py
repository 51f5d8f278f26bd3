"""The shop as a WSGI app.

POST /orders   orders the item in the body, and returns the order's id
GET  /orders   all orders
GET  /health   answers while the app runs; a restart would not mend the database
"""

import json
import logging
import os
import tomllib
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path
from typing import Any

import psycopg2
from database import MIGRATIONS, transaction

VERSION = os.environ["VERSION"]
BANNER = tomllib.loads(Path("/etc/shop.toml").read_text())["banner"]
log = logging.getLogger("shop")


def application(request: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    """Every answer is JSON, with the version and the banner."""
    try:
        status, answer = _answer(request)
    except psycopg2.OperationalError as error:
        log.warning("the database does not answer: %s", str(error).strip())
        status, answer = HTTPStatus.SERVICE_UNAVAILABLE, {"error": "the database does not answer"}
    body = json.dumps({**answer, "version": VERSION, "banner": BANNER}).encode() + b"\n"
    headers = [("Content-Type", "application/json"), ("Content-Length", str(len(body)))]
    start_response(f"{status.value} {status.phrase}", headers)
    return [body]


def _answer(request: dict[str, Any]) -> tuple[HTTPStatus, dict[str, Any]]:
    match request["REQUEST_METHOD"], request["PATH_INFO"]:
        case "GET", "/health":
            return HTTPStatus.OK, {}
        case "GET", "/orders":
            with transaction() as sql:
                sql.execute("SELECT id, item FROM orders ORDER BY id")
                orders = [{"id": number, "item": item} for number, item in sql]
            return HTTPStatus.OK, {"count": len(orders), "orders": orders}
        case "POST", "/orders":
            item = request["wsgi.input"].read(200).decode(errors="replace")
            with transaction() as sql:
                insert = "INSERT INTO orders (item, schema) VALUES (%s, %s) RETURNING id"
                sql.execute(insert, [item, MIGRATIONS[-1].stem])
                (number,) = sql.fetchone()
            return HTTPStatus.CREATED, {"id": number}
    return HTTPStatus.NOT_FOUND, {"error": "there are only /orders and /health"}
