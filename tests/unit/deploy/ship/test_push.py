"""What a push leaves in the user's engine."""

import socket

import pytest

from swarmd.client.http import Client
from swarmd.deploy.ship.push import _remove_stale_tags, _remove_tag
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
            _remove_stale_tags(Client(engine.host), pytest.fail)
    assert [request.line for request in engine.asked[1:]] == [f"DELETE /images/{stale}"]


@pytest.mark.parametrize(("status", "count"), [(200, 0), (404, 0), (409, 1)])
def test_a_tag_that_stays_is_named(tmp_path, status: int, count: int) -> None:
    warnings = []
    with serving(tmp_path, {"DELETE /images/a": Answer({"message": "in use"}, status)}) as engine:
        _remove_tag(Client(engine.host), "a", warnings.append)
    assert len(warnings) == count
    assert all("tag a may be left" in text and "in use" in text for text in warnings)


def test_a_failed_sweep_is_only_a_warning(tmp_path) -> None:
    warnings = []
    _remove_stale_tags(Client(f"unix://{tmp_path}/absent"), warnings.append)
    (warning,) = warnings
    assert warning.startswith("Temporary tags of earlier pushes were not removed: ")
