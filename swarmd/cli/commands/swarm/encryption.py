"""Waits until a running swarm has switched to the encryption that a command has asked for."""

from swarmd.client.http import Client
from swarmd.client.polling import poll
from swarmd.defaults import ENCRYPTION_PROBLEM
from swarmd.errors import PreconditionError
from swarmd.model.features import LEVEL_0_7

_SWITCH_S = 60.0


def describe_plain_traffic(client: Client) -> str:
    """Return which traffic should be encrypted and is not, with the remedy, or ""."""
    for problem in client.list("/swarmd/problems"):
        if problem["Key"] == ENCRYPTION_PROBLEM:
            return f"{problem['Title']}: {problem['Cause']}"
    return ""


def await_encryption(client: Client) -> None:
    """Return once all pairs encrypt.  Raises PreconditionError if some do not within a minute."""
    # An older leader encrypts no pair, and knows of no such problem.
    if client.get("/swarmd/versions")["FeatureLevel"] < LEVEL_0_7:
        raise PreconditionError(
            "The setting is stored. But until all managers have swarmd 0.7, only new networks are "
            "encrypted: run `swarmd node upgrade --all`"
        )
    for trouble in poll(
        lambda: describe_plain_traffic(client), interval_s=0.5, timeout_s=_SWITCH_S
    ):
        if not trouble:
            return
    raise PreconditionError(f"The setting is stored. But {trouble}")
