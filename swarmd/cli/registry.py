"""Registries: credentials for the agents' pulls, and an image's digest before it is deployed.

A digest pins the image, so that every node runs the same one whatever happens to the tag.  If the
registry cannot be asked, the service is deployed all the same, unpinned, with Docker's warning
and the reason.
"""

import base64
import json
import os

import click

from swarmd.cli.client import ApiError, Client, path
from swarmd.cli.format.tables import Json, image_name
from swarmd.errors import UnavailableError
from swarmd.lib.printable import one_line
from swarmd.model.logins import login_advice
from swarmd.model.names import registry_of

_ARM = "arm"
#: What an engine reads of them.
_CREDENTIALS = ("username", "password", "identitytoken", "serveraddress")


def auth_header(image: str) -> dict[str, str]:
    """The header that carries the credentials stored by `docker login` for the image's registry.

    As in the docker command, those in DOCKER_AUTH_CONFIG come first.  Without credentials there is
    no header, so a service keeps those that it has.

    Raises UnavailableError if they cannot be read, as when the program that keeps them is missing.
    """
    from docker import auth, errors  # noqa: PLC0415 - 150 ms, and only wanted with --with-registry-auth

    registry = registry_of(image)
    try:
        found = (
            auth.AuthConfig({"auths": _from_variable()}).resolve_authconfig(registry)
            or auth.resolve_authconfig(auth.load_config(), registry)
            or {}
        )
    except errors.DockerException as error:
        raise UnavailableError(f"error getting credentials: {error}") from error
    # docker-py capitalises what comes from a credential store, and writes the rest small.
    given = {name.lower(): value for name, value in found.items() if value}
    credentials = {name: given[name] for name in _CREDENTIALS if name in given}
    if credentials.keys() <= {"serveraddress"}:
        return {}
    credentials.setdefault("serveraddress", registry)
    text = base64.urlsafe_b64encode(json.dumps(credentials).encode()).decode()
    return {"X-Registry-Auth": text}


def _from_variable() -> dict[str, dict[str, str]]:
    """The credentials in DOCKER_AUTH_CONFIG, by registry."""
    found = {}
    try:
        config = json.loads(os.environ.get("DOCKER_AUTH_CONFIG") or "{}")
        for address, entry in config.get("auths", {}).items():
            username, password = base64.b64decode(entry["auth"]).decode().split(":", 1)
            found[address] = {"username": username, "password": password, "serveraddress": address}
    except (ValueError, KeyError, TypeError, AttributeError):
        click.echo(
            "WARNING: DOCKER_AUTH_CONFIG is ignored. It must have the form "
            '{"auths": {"REGISTRY": {"auth": "BASE64 OF USER:PASSWORD"}}}',
            err=True,
        )
        return {}
    return found


def tagged(spec: Json) -> Json:
    """The spec with its image's short name, and ":latest" added if it has no tag or digest."""
    image = image_name(spec["TaskTemplate"]["ContainerSpec"].get("Image", ""), keeps_digest=True)
    is_bare = image and "@" not in image and ":" not in image.rpartition("/")[2]
    return _with_image(spec, f"{image}:latest" if is_bare else image)


class Digests:
    """Pins the images of one command.  It asks once for each image, and gives each reason once."""

    def __init__(self, client: Client) -> None:
        self._client = client
        #: image → the registry's answer; None if there was none
        self._found: dict[str, Json | None] = {}
        self._told: set[str] = set()

    def pinned(self, spec: Json, headers: dict[str, str]) -> tuple[Json, str]:
        """The tagged spec with its image's digest and platforms, and a warning or ""."""
        spec, warning = tagged(spec), ""
        template = spec["TaskTemplate"]
        name = template["ContainerSpec"]["Image"]
        # No registry knows an image id.
        if name not in self._found and not name.startswith("sha256:"):
            warning = self._ask(name, headers)
        found = self._found.get(name)
        if found is None:
            return spec, warning
        placement = {**(template.get("Placement") or {}), "Platforms": _platforms(found)}
        changed = _with_image(
            spec, name if "@" in name else f"{name}@{found['Descriptor']['digest']}"
        )
        return {**changed, "TaskTemplate": {**changed["TaskTemplate"], "Placement": placement}}, ""

    def _ask(self, image: str, headers: dict[str, str]) -> str:
        """Note what the registry says of an image; the warning if it says nothing."""
        self._found[image] = None
        try:
            answer = self._client.call("GET", path("distribution", image, "json"), headers=headers)
            self._found[image] = json.loads(answer.read())
        except (ApiError, UnavailableError) as error:
            reason = one_line(error.message if isinstance(error, ApiError) else str(error))
            advice = login_advice(reason, image, has_login=bool(headers))
            if (advice or reason) in self._told:
                return f"image {image} could not be accessed either, for the same reason."
            self._told.add(advice or reason)
            return f"{_warning(image)}Reason: {reason}\n{advice}".rstrip() + "\n"
        return ""


def _with_image(spec: Json, image: str) -> Json:
    template = spec["TaskTemplate"]
    container = {**template["ContainerSpec"], "Image": image}
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}


def _platforms(found: Json) -> list[Json]:
    # Variants of arm are not told apart by nodes (moby#34875), so any of them will do.
    return [
        {
            "Architecture": ""
            if platform.get("architecture") == _ARM
            else platform["architecture"],
            "OS": platform["os"],
        }
        for platform in found.get("Platforms") or ()
    ]


def _warning(image: str) -> str:
    return (
        f"image {image} could not be accessed on a registry to record\n"
        "its digest. Each node will access "
        f"{image} independently,\n"
        "possibly leading to different nodes running different\n"
        "versions of the image.\n"
    )
