"""A container gets all that its predecessor has changed outside its mounts."""

import pytest

from swarmd.engine.client import DockerEngine
from tests.real.single_engine import Cli

pytestmark = pytest.mark.real

CHANGE = """
mkdir /app; echo row >/app/rows; chown -R 7:8 /app; chmod 640 /app/rows; ln /app/rows /app/link
rm /bin/vi; rmdir /root; echo more >>/etc/passwd
"""
SHOW = """
stat -c '%u:%g %a %h' /app/rows; cat /app/rows; echo again >>/app/link
ls -d /bin/vi /root 2>/dev/null; tail -n 1 /etc/passwd
"""


async def create(docker: Cli, script: str) -> str:
    return await docker.ok("create", "--net=none", "-v", "data:/d", "busybox", "sh", "-c", script)


async def test_files_and_deletions_pass_from_container_to_container(
    engine: DockerEngine, docker: Cli
) -> None:
    first = await create(docker, CHANGE)
    await docker.ok("start", "-a", first)
    second = await create(docker, SHOW)
    assert await engine.find_inheritance_time(second) == 0

    await engine.inherit_files(second, first)
    await docker.ok("rm", first)
    assert await docker.ok("start", "-a", second) == "7:8 640 2\nrow\nmore"

    never_started = await create(docker, SHOW)
    await engine.inherit_files(never_started, second)
    assert await engine.find_inheritance_time(never_started) > 0
    last = await create(docker, SHOW)
    await engine.inherit_files(last, never_started)
    assert await engine.find_inheritance_time(never_started) == 0
    await docker.ok("rm", second, never_started)
    assert await docker.ok("start", "-a", last) == "7:8 640 2\nrow\nagain\nmore"
