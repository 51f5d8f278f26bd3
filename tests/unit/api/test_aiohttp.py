"""The daemon does not start with an aiohttp that would break `docker exec` later."""

import pytest
from aiohttp import web

from swarmd.api.connections import check_aiohttp
from swarmd.errors import StateError


async def test_a_private_attribute_that_is_gone_is_named(monkeypatch):
    check_aiohttp()
    monkeypatch.setattr(web.Server, "__call__", lambda _: object())
    with pytest.raises(StateError, match=r"aiohttp has no _message_tail\. Install"):
        check_aiohttp()
