"""Waits until a running swarm has switched to the encryption that a command has asked for."""

from swarmd.client.http import Client
from swarmd.client.polling import poll
from swarmd.defaults import ENCRYPTION_PROBLEM
from swarmd.errors import PreconditionError

_SWITCH_S = 60.0


def describe_plain_traffic(client: Client) -> str:
    """Return which traffic should be encrypted and is not, with the remedy, or ""."""
    for problem in client.list("/swarmd/problems"):
        if problem["Key"] == ENCRYPTION_PROBLEM:
            return f"{problem['Title']}: {problem['Cause']}"
    return ""


def await_encryption(client: Client) -> None:
    """Return once all pairs encrypt.  Raises PreconditionError if some do not within a minute."""
    for trouble in poll(
        lambda: describe_plain_traffic(client), interval_s=0.5, timeout_s=_SWITCH_S
    ):
        if not trouble:
            return
    raise PreconditionError(f"The setting is stored. But {trouble}")
