"""Reads and changes a stack's time to live (TTL), after which the stack expires."""

from http import HTTPStatus

from swarmd.client.http import ApiError, Client, Json, path


def fetch_expiries(client: Client) -> Json:
    """Return the expiries by stack.

    The result is empty for Docker, and for a caller with the role discover.
    """
    try:
        return client.find("/swarmd/expiries") or {}
    except ApiError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return {}


def send_ttl(client: Client, stack: str, ttl: int | None, *, is_dry_run: bool = False) -> None:
    """Start a stack's TTL anew.  None keeps its length, and 0 makes the stack permanent."""
    query = {"dry-run": "1"} if is_dry_run else {}
    client.post(path("swarmd", "stacks", stack, "expiry"), {"TTL": ttl}, query=query)


def format_expiry(expiry: Json | None) -> str:
    """Return the time of an expiry, or its state if no TTL is running."""
    if expiry is None:
        return "never"
    if expiry["State"] != "running":
        return str(expiry["State"])
    return f"{expiry['ExpiresAt'][:16].replace('T', ' ')} UTC"
