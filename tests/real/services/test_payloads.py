"""Secrets and configs in real containers: who reads them, and where their bytes never come."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import swarmd
from tests.real.swarm import BRIEFLY, SLEEP, DockerError, RealSwarm
from tools.lab import stores
from tools.lab.lab import EngineOptions, Lab

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

#: Put together here, so that no file of the tests has it in one piece.
PASSWORD = "-".join(("tell", "nobody", "of", "this"))
#: For `find`.  The socket for tasks exists as long as the daemon.
_OF_PAYLOADS = ("-path", "/run/swarmd-*", "!", "-path", "/run/swarmd-*-tasks*")
LARGEST_CONFIG = 1000 * 1024 - 1
#: The swarm's only worker.
WORKER = 3


@pytest.fixture
def payloads(swarm: RealSwarm, tmp_path: Path) -> RealSwarm:
    """The swarm with a secret and a config."""
    for kind, name, text in (("secret", "password", PASSWORD), ("config", "settings", "a=b")):
        (tmp_path / name).write_text(text)
        swarm.docker(1, kind, "create", name, str(tmp_path / name))
    return swarm


def test_a_task_reads_its_secrets_and_configs_and_no_disk_of_a_worker_has_them(
    payloads: RealSwarm,
) -> None:
    swarm = payloads
    host = payloads.host(WORKER)
    files = (
        *("--secret", "source=password,target=login,uid=7,gid=8,mode=0400"),
        *("--secret", "source=password,target=/etc/deep/key"),
        *("--config", "settings"),
        *("--config", "source=settings,target=/run/secrets/beside,mode=0440"),
    )
    only = ("--constraint", f"node.hostname=={host}")
    swarm.docker(1, "service", "create", BRIEFLY, "--name", "reader", *only, *files, *SLEEP)
    expected = [
        f"7:8 400 {PASSWORD}",
        f"0:0 444 {PASSWORD}",
        "0:0 444 a=b",
        "0:0 440 a=b",
    ]
    (task,) = swarm.settled("reader", 1)
    assert _read(swarm, task.container_id) == expected
    with pytest.raises(DockerError, match="Read-only file system"):
        swarm.docker(WORKER, "exec", task.container_id, "touch", "/run/secrets/login")
    assert PASSWORD not in swarm.engine_docker(WORKER, "inspect", task.container_id)
    swarm.docker(1, "exec", "reader.1", "ln", "-s", "run/secrets", "/way")
    with pytest.raises(DockerError, match="may hold a secret"):
        swarm.docker(1, "cp", "reader.1:/way/login", "-")
    assert "hostname" in swarm.docker(1, "cp", "reader.1:/etc/hostname", "-")

    # Swarmd ends and begins: the container goes on, and its files stay.
    swarm.daemons[WORKER].end()
    assert _read(swarm, task.container_id) == expected
    swarm.start(WORKER)
    assert swarm.settled("reader", 1) == (task,)
    assert _read(swarm, task.container_id) == expected

    # Somebody restarts the container: whichever runs afterwards reads the same.
    swarm.engine_docker(WORKER, "restart", task.container_id)
    swarm.eventually("they are read again", lambda: _read_by_any(swarm) == expected)

    folder = swarm.lab.host_folder(host)
    assert _holders("reader", folder), "the search finds what is there"
    assert _holders(PASSWORD, folder) == []

    swarm.docker(1, "service", "rm", "reader")
    swarm.eventually("its files are gone", lambda: not _files_in_memory(swarm))


def test_a_variable_gets_a_secret_and_its_next_revision(swarm: RealSwarm, tmp_path: Path) -> None:
    (tmp_path / "stack.yml").write_text("""
        services:
          app:
            image: busybox
            command: sleep 1000
            stop_grace_period: 0s
            secrets: [pw]
            environment: {PASSWORD: '{{secret "pw"}}'}
            deploy: {update_config: {monitor: 1s}}
        secrets: {pw: {file: pw}}
    """)
    for word in ("in a variable", "of the second kind"):
        (tmp_path / "pw").write_text(f"{word}\r\n")
        swarmd(swarm, "stack", "deploy", "--detach=false", "-c", str(tmp_path / "stack.yml"), "env")
        assert swarm.docker(1, "exec", "env_app.1", "sh", "-c", 'echo "$PASSWORD."') == f"{word}.\n"
        for asked in (("service", "inspect", "env_app"), ("history", "env_app")):
            assert word not in swarmd(swarm, *asked)
    swarmd(swarm, "service", "rollback", "env_app")
    assert "PASSWORD=in a variable\n" in swarm.docker(1, "exec", "env_app.1", "env")
    with pytest.raises(DockerError, match="secret target pw not found"):
        swarm.docker(1, "service", "update", "--secret-rm", "env_pw", "env_app")


def test_a_generated_secret_reaches_commands_and_outlasts_its_stack(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    (tmp_path / "stack.yml").write_text("""
        services:
          app:
            image: busybox
            labels: {swarmd.command-secrets: "yes"}
            command: [sh, -c, 'echo {{secret "pw"}} > /seen; exec sleep 1000']
            healthcheck: {test: 'grep -qx {{secret "pw"}} /run/secrets/pw', interval: 1s}
            stop_grace_period: 0s
            secrets: [pw]
            deploy: {update_config: {monitor: 1s}}
        secrets: {pw: {x-swarmd-generate: password}}
    """)
    swarmd(swarm, "stack", "deploy", "--detach=false", "-c", str(tmp_path / "stack.yml"), "gen")
    password = swarm.docker(1, "exec", "gen_app.1", "cat", "/seen")
    assert password.strip() not in swarmd(swarm, "service", "inspect", "gen_app")
    with pytest.raises(DockerError, match="is kept, because it is generated"):
        swarm.docker(1, "stack", "rm", "gen")
    assert swarmd(swarm, "secret", "reveal", "gen_pw") == password
    swarmd(swarm, "secret", "rm", "--force", "gen_pw")


def test_files_are_beside_what_else_a_container_has(swarm: RealSwarm, tmp_path: Path) -> None:
    """All of it works in Docker: a program as a config, volumes at and below /run/secrets."""
    (tmp_path / "start").write_text("#!/bin/sh\necho $1 > /run/secrets/own/said\nexec sleep 1000\n")
    (tmp_path / "login").write_text("sesame")
    swarm.docker(1, "config", "create", "start", str(tmp_path / "start"))
    swarm.docker(1, "secret", "create", "login", str(tmp_path / "login"))
    files = (
        *("--config", "source=start,target=/bin/start,mode=0755"),
        *("--secret", "login"),
        *("--secret", "source=login,target=/run/secrets/own/login"),
        *("--mount", "type=volume,target=/run/secrets"),
        *("--mount", "type=tmpfs,target=/run/secrets/own"),
    )
    flags = (BRIEFLY, "--stop-signal=KILL", "--name=beside")
    swarm.docker(1, "service", "create", *flags, *files, "busybox", "start", "hello")
    (task,) = swarm.settled("beside", 1)
    paths = (f"/run/secrets/{name}" for name in ("login", "own/login", "own/said"))
    read = swarm.engine_docker(task.place, "exec", task.container_id, "cat", *paths)
    assert read == "sesamesesamehello\n"


@pytest.fixture
def remapping(engine_bin: Path, tmp_path: Path) -> Iterator[RealSwarm]:
    """One host, whose engine gives containers users of their own.  Only the classic store can."""
    lab = Lab(os.environ.get("SWARMD_TEST_LAB", "test")[:4] + "user")
    lab.destroy()  # what an interrupted run left
    options = EngineOptions(
        program=str(engine_bin / "dockerd"),
        arguments=("--userns-remap=default",),
        store=stores.CLASSIC,
    )
    try:
        lab.create(1, engine=options)
        yield RealSwarm(lab, engine_bin / "docker", tmp_path, nodes=1)
    finally:
        lab.destroy()


def test_users_of_a_container_own_their_files_where_the_engine_remaps_them(
    remapping: RealSwarm, tmp_path: Path
) -> None:
    swarm = remapping
    swarm.form(managers=1)
    (tmp_path / "password").write_text(PASSWORD)
    swarm.docker(1, "secret", "create", "password", str(tmp_path / "password"))
    owned = ("--user", "7:8", "--secret", "source=password,target=login,uid=7,gid=8,mode=0400")
    swarm.docker(1, "service", "create", BRIEFLY, "--name", "reader", *owned, *SLEEP)
    (task,) = swarm.settled("reader", 1)
    code = "stat -c '%u:%g %a' /run/secrets/login; cat /run/secrets/login"
    said = swarm.docker(1, "exec", task.container_id, "sh", "-c", code)
    assert said.split() == ["7:8", "400", PASSWORD]

    swarm.docker(1, "swarm", "leave", "--force")
    assert swarm.lab.run(swarm.host(1), ["find", "/run", *_OF_PAYLOADS]) == ""


def test_a_stack_that_is_deployed_again_brings_its_changed_files(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """Docker refuses this.  Asked of a manager that does not lead, with a file of the largest size."""
    page, login, stack = (tmp_path / name for name in ("page", "login", "stack.yml"))
    stack.write_text(
        f"""
        services:
          web: {{image: {SLEEP[0]}, command: {json.dumps(SLEEP[1:])}, configs: [page], secrets: [login]}}
        configs: {{page: {{file: {page}}}}}
        secrets: {{login: {{file: {login}}}}}
        """
    )
    for text in ("one", "two"):
        page.write_text(text.ljust(LARGEST_CONFIG))
        login.write_text(text)
        swarm.docker(2, "stack", "deploy", "-c", str(stack), "shop")
        swarm.eventually(f"it reads {text}", lambda text=text: _shop_reads(swarm) == [text, text])  # type: ignore[misc]  # mypy knows no defaults of lambdas
    swarm.docker(2, "stack", "rm", "shop")
    for noun in ("config", "secret"):
        assert swarm.docker(1, noun, "ls", "-q", "-f", "name=shop_") == ""


def _shop_reads(swarm: RealSwarm) -> list[str]:
    (task,) = swarm.settled("shop_web", 1)
    read = ("exec", task.container_id, "cat", "/page", "/run/secrets/login")
    return swarm.engine_docker(task.place, *read).split()


def _read(swarm: RealSwarm, container_id: str) -> list[str]:
    """Owner, mode and content of each file, as root of the container sees them."""
    paths = "/run/secrets/login /etc/deep/key /settings /run/secrets/beside"
    code = f"for f in {paths}; do stat -c '%u:%g %a' $f; cat $f; echo; done"
    lines = swarm.engine_docker(WORKER, "exec", container_id, "sh", "-c", code).splitlines()
    return [" ".join(pair) for pair in zip(lines[::2], lines[1::2], strict=True)]


def _read_by_any(swarm: RealSwarm) -> list[str]:
    (task,) = swarm.settled("reader", 1)
    return _read(swarm, task.container_id)


def _files_in_memory(swarm: RealSwarm) -> list[str]:
    find = ["find", "/run", "-mindepth", "2", *_OF_PAYLOADS]
    return swarm.lab.run(swarm.host(WORKER), find).splitlines()


def _holders(text: str, folder: Path) -> list[str]:
    """Files below `folder`, of whatever kind, that have `text`: state, logs, the engine's data."""
    argv = ["grep", "-rlaF", "-D", "skip", "-e", text, str(folder)]
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout.splitlines()
