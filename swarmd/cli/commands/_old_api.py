"""Lets the docker command talk to a swarm whose engine is older than Docker 25.

docker 29.0 to 29.2 do not negotiate an API version below 1.44.  If the server offers an older
version, they use their own newest version instead, which the server refuses.
"""

from swarmd.client.http import Client
from swarmd.engine.version import ApiVersion, parse_version
from swarmd.errors import SwarmError

API_VARIABLE = "DOCKER_API_VERSION"
_OLDEST_NEGOTIATED = ApiVersion(1, 44)


def fetch_old_version(client: Client) -> str:
    """Return the daemon's API version if docker cannot negotiate it, or else an empty string."""
    try:
        response = client.call("GET", "/_ping")
        response.read()
    except SwarmError:  # Docker reports the failure itself, unless it is only asked for help.
        return ""
    offered = response.headers.get("api-version", "")
    return offered if is_old_version(offered) else ""


def is_old_version(text: str) -> bool:
    """Whether the text is an API version that docker cannot negotiate."""
    version = parse_version(text)
    return version is not None and version < _OLDEST_NEGOTIATED


def describe_old_version(version: str) -> str:
    """Return the warning about an old API version for the user of a docker context."""
    return (
        f"The manager's engine has API {version}, for which docker 29.0 to 29.2 are too new. With "
        f"those, run `export {API_VARIABLE}={version}` first. Engines of those versions refuse that "
        f"API, so run `unset {API_VARIABLE}` before you use one, or build an image with it."
    )
