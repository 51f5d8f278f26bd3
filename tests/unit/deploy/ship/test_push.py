"""What a push leaves in the user's engine."""

import socket

from swarmd.client.http import Client
from swarmd.deploy.ship.push import _remove_stale_tags
from swarmd.deploy.ship.receiver import Receiver
from tests.unit.cli.canned import Answer, serving


def test_only_the_tags_of_ended_commands_are_removed(tmp_path) -> None:
    with Receiver([], 0) as running, socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        ended = f"127.0.0.1:{reserved.getsockname()[1]}"
        stale = f"{ended}/{running.secret}:swarmd"
        tags = [stale, f"{running.repository}:swarmd", f"{ended}/mine:swarmd", "web:latest"]
        with serving(tmp_path, {"GET /images/json": Answer([{"RepoTags": tags}])}) as engine:
            _remove_stale_tags(Client(engine.host))
    assert [request.line for request in engine.asked[1:]] == [f"DELETE /images/{stale}"]
