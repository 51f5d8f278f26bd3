"""Decides for which of a project's images the user's registry logins are sent.

A login that is stored with a service reaches every node that runs the service.  So it is sent only
where a pull without it would fail.
"""

import functools

from swarmd.client.http import ApiError, Client, path
from swarmd.deploy.login_headers import NO_LOGIN, Logins
from swarmd.model.names import tagged_image


def limit_to_private(client: Client, logins: Logins) -> Logins:
    """Return `logins` without those for images that the swarm can get from the registry anyway.

    If the registry does not answer, the image counts as private.  Otherwise a brief outage would
    leave its service without a login until the next deployment.
    """

    @functools.cache
    def find_headers(image: str) -> dict[str, str]:
        headers = logins(image)
        return {} if headers and _is_public(client, image) else headers

    return lambda image: find_headers(_strip_digest(tagged_image(image)))


def _is_public(client: Client, image: str) -> bool:
    try:
        # Without the header, the daemon would try a login that a service has stored.
        client.call("GET", path("distribution", image, "json"), headers=NO_LOGIN).read()
    except ApiError:
        return False
    return True


def _strip_digest(image: str) -> str:
    """Drop the digest after a tag.  It may be that of a node's copy, which the registry lacks."""
    name = image.partition("@")[0]
    return name if ":" in name.rpartition("/")[2] else image
