"""Reads the credentials of `docker login`, so that nodes can pull a service's private image."""

import base64
import json
import os

import click
lazy from docker import auth, errors

from swarmd.errors import UnavailableError
from swarmd.model.names import BUILT, registry_of

#: The fields of the credentials that an engine reads.
_CREDENTIALS = ("username", "password", "identitytoken", "serveraddress")


def auth_header(image: str) -> dict[str, str]:
    """Return the header with the credentials that `docker login` stored for the image's registry.

    As in the docker command, those in DOCKER_AUTH_CONFIG come first.  Without credentials there is
    no header, so a service keeps those that it has.

    Raises UnavailableError if they cannot be read, as when the program that keeps them is missing.
    """
    if image.startswith(BUILT):  # An image that `swarmd up` has built is in no registry.
        return {}
    registry = registry_of(image)
    try:
        login = (
            auth.AuthConfig({"auths": _from_variable()}).resolve_authconfig(registry)
            or auth.resolve_authconfig(auth.load_config(), registry)
            or {}
        )
    except errors.DockerException as error:
        raise UnavailableError(f"error getting credentials: {error}") from error
    # docker-py capitalises the keys from a credential store, and has the others in lower case.
    login_fields = {name.lower(): value for name, value in login.items() if value}
    credentials = {name: login_fields[name] for name in _CREDENTIALS if name in login_fields}
    if credentials.keys() <= {"serveraddress"}:
        return {}
    credentials.setdefault("serveraddress", registry)
    text = base64.urlsafe_b64encode(json.dumps(credentials).encode()).decode()
    return {"X-Registry-Auth": text}


def _from_variable() -> dict[str, dict[str, str]]:
    """Return the credentials in DOCKER_AUTH_CONFIG, by registry."""
    logins = {}
    try:
        config = json.loads(os.environ.get("DOCKER_AUTH_CONFIG") or "{}")
        for address, entry in config.get("auths", {}).items():
            username, password = base64.b64decode(entry["auth"]).decode().split(":", 1)
            logins[address] = {"username": username, "password": password, "serveraddress": address}
    except ValueError, KeyError, TypeError, AttributeError:
        click.echo(
            "WARNING: DOCKER_AUTH_CONFIG is ignored. It must have the form "
            '{"auths": {"REGISTRY": {"auth": "BASE64 OF USER:PASSWORD"}}}',
            err=True,
        )
        return {}
    return logins
