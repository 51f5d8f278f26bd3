"""Gets single layers out of the client's engine, by a push to a `Receiver` in this process.

It calls the engine's API and not `docker push`, whose arguments every local user can read.
"""

import contextlib
import ipaddress
import json
import re
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import IO

from swarmd.client.background import run_in_background
from swarmd.client.http import ApiError, Client, UncheckedClient, filters
from swarmd.deploy.login_headers import NO_LOGIN
from swarmd.deploy.ship.receiver import Receiver
from swarmd.deploy.ship.tags import describe_left_tag
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.lib.printable import one_line

_PROBE_TIMEOUT_S = 10.0
_SILENCE_TIMEOUT_S = 300.0
_TAG = "swarmd"
_TEMPORARY_NAME = re.compile(rf"127\.0\.0\.1:(?P<port>[0-9]+)/[0-9a-f]{{32}}:{_TAG}")


def fetch_layers(
    host: str,
    image_id: str,
    layers: Sequence[str],
    known: int,
    cleanup: contextlib.ExitStack,
    *,
    warn: Callable[[str], None],
) -> Mapping[str, IO[bytes]]:
    """Return all but the lowest `known` layers by digest, in files that `cleanup` closes.

    `cleanup` also closes the receiver, and removes the push's tag.
    `host` is the engine's address.  Raises SwarmError or OSError, with the reason for the user.
    """
    if not host.startswith("unix://"):
        raise PreconditionError("your engine is not on a local socket")
    if sys.platform != "linux":
        raise PreconditionError("your engine is in a virtual machine")
    receiver = Receiver(layers, known)
    engine = UncheckedClient(host, _SILENCE_TIMEOUT_S)
    cleanup.callback(receiver.close_files)
    cleanup.enter_context(receiver.serve())
    _check_loopback(host, receiver)
    engine.post(f"/images/{image_id}/tag", query={"repo": receiver.repository, "tag": _TAG})
    # The tag is removed later, because the engine is slow to answer while it cancels the push.
    cleanup.callback(_remove_tag, engine, f"{receiver.repository}:{_TAG}", warn)
    error = _push(engine, receiver)
    if receiver.has_manifest and not receiver.is_complete:
        error = _push(engine, receiver)
    if not receiver.is_complete:
        raise PreconditionError(f"a push of single layers failed: {error or 'one was left out'}")
    cleanup.enter_context(run_in_background(lambda: _remove_stale_tags(engine, warn)))
    return receiver.files


def _check_loopback(host: str, receiver: Receiver) -> None:
    """Check that the engine shares this process's loopback interface.

    An engine with another loopback would push the image to whatever listens on the port there.
    """
    with contextlib.suppress(SwarmError, OSError):  # there is no such image
        Client(host, _PROBE_TIMEOUT_S).get(f"/distribution/{receiver.repository}:{_TAG}/json")
    if receiver.is_reached:
        return
    if _refuses_plain_loopback(host):
        raise PreconditionError(
            "your engine refuses a plain registry on the loopback: add 127.0.0.0/8 to "
            "insecure-registries in its daemon.json"
        )
    raise PreconditionError(
        "your engine does not reach this command's loopback, as with Docker Desktop or rootless Docker"
    )


def _refuses_plain_loopback(host: str) -> bool:
    """From Engine 29.10 on, a user's insecure registries replace the default one."""
    try:
        registries = Client(host, _PROBE_TIMEOUT_S).get("/info").get("RegistryConfig") or {}
    except SwarmError, OSError:
        return False
    ranges = map(ipaddress.ip_network, registries.get("InsecureRegistryCIDRs") or ())
    return not any(ipaddress.ip_address("127.0.0.1") in insecure for insecure in ranges)


def _remove_stale_tags(engine: Client, warn: Callable[[str], None]) -> None:
    """Remove the tags of killed commands.  A running command still holds the port in its tag."""
    try:
        images = engine.list("/images/json", filters({"reference": [f"127.0.0.1:*/*:{_TAG}"]}))
    except (SwarmError, OSError) as error:
        warn(one_line(f"Temporary tags of earlier pushes were not removed: {error}"))
        return
    for name in (name for image in images for name in image["RepoTags"] or ()):
        if (match := _TEMPORARY_NAME.fullmatch(name)) and _is_port_free(int(match["port"])):
            _remove_tag(engine, name, warn)


def _remove_tag(engine: Client, name: str, warn: Callable[[str], None]) -> None:
    """Remove a tag unless it is already gone, and warn if that fails.

    A container may use the image, for example.  The next push tries again.
    """
    try:
        engine.delete(f"/images/{name}", {"noprune": "1"})
    except (SwarmError, OSError) as error:
        if not (isinstance(error, ApiError) and error.is_not_found):
            warn(describe_left_tag(name, error))


def _is_port_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError, OverflowError:
        return False
    return True


def _push(engine: Client, receiver: Receiver) -> str:
    """Push until the receiver is complete, and return the error, if any.

    If no registry has had a layer, the classic store sends it without asking whether it is needed.
    It begins with the top layer, so closing the connection once the receiver is complete cancels
    the lower ones.
    """
    # Older engines refuse a push without a login.
    response = engine.call("POST", f"/images/{receiver.repository}/push", {"tag": _TAG}, NO_LOGIN)
    output = bytearray()
    receiver.on_complete = response.abort  # a busy engine is slow to send its next line
    try:
        for chunk in response.chunks():
            if receiver.is_complete or receiver.error:
                return receiver.error
            output += chunk
    except UnavailableError, OSError:
        if not receiver.is_complete:
            raise
    finally:
        response.close()
    try:
        return str(json.loads(output.splitlines()[-1])["errorDetail"]["message"])
    except LookupError, ValueError:
        return ""
