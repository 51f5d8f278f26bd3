"""Lists and revokes the tokens of the API.

The console cannot create a token, so no token's secret passes through the console.
"""

import logging
from urllib.parse import quote

import msgspec

from swarmd.console.client import Client, HttpError, Json
from swarmd.model.user import User

log = logging.getLogger(__name__)


class Revocation(msgspec.Struct, frozen=True, kw_only=True):
    """A request to revoke a token."""

    name: str
    #: The creation time of the token that the user has seen.
    version: str = ""


async def listed(client: Client) -> list[Json]:
    """All tokens.  The API shows neither their secrets nor their digests."""
    tokens: list[Json] = await client.get("/swarmd/tokens")
    return tokens


async def plan(client: Client, _user: User, asked: Revocation) -> Json:
    """Return an empty plan with the token's version.

    Raises HttpError if there is no such token.
    """
    for token in await listed(client):
        if token["Name"] == asked.name:
            return {"differences": [], "notes": "", "version": token["CreatedAt"]}
    raise HttpError(404, "This token does not exist, or was revoked.")


async def revoke(client: Client, user: User, asked: Revocation) -> None:
    """Revoke the token, unless a new one has taken its name."""
    if (await plan(client, user, asked))["version"] != asked.version:
        raise HttpError(409, "The token was replaced since this plan. Cancel and start again.")
    await client.delete(f"/swarmd/tokens/{quote(asked.name, safe='@')}")
    log.info("%s revoked the token %s", user.name, asked.name)
