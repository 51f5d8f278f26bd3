"""Sends the requests that take long and are safe to repeat, so that they outlast a change of leader."""

from collections.abc import Mapping

from swarmd.client.http import Client, filters
from swarmd.client.polling import is_outage, retry
from swarmd.errors import SwarmError


def post_with_retry(
    client: Client,
    target: str,
    body: object,
    query: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> object:
    """POST a request, and retry it during an outage.

    The retry timeout starts with the outage: a pull may have taken minutes by then.
    """

    def post_again() -> object:
        # Wait for a leader first.  A manager answers the POST from its own records, and after a
        # restart it lacks them until it has a leader.
        client.list("/nodes", filters({"role": ["manager"]}))
        return client.post(target, body, query, headers)

    try:
        return client.post(target, body, query, headers)
    except (SwarmError, OSError) as error:
        if not is_outage(error):
            raise
    return retry(post_again, advice="Run the command again when the managers answer")
