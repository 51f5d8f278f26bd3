"""The helpers of `test_access` that other tests use too."""

import functools
from types import SimpleNamespace

from swarmd.console import passwords
from tests.unit.console.parts import Daemon, Page

PASSWORD = "correct horse battery"
hashed = functools.cache(passwords.hashed)


def account(role: str = "read") -> dict[str, str]:
    return {"Name": "bob", "Role": role, "PasswordHash": hashed(PASSWORD, bytes(16))}


async def logged_in(daemon: Daemon, shared: SimpleNamespace, role: str) -> Page:
    await daemon.api.ask("user_create", body=account(role))
    await shared.page.log_in(name="bob", password=PASSWORD)
    return shared.page
