"""Who can read a project's private secret in its containers, what its plans print, and its logins."""

import base64
import json
from pathlib import Path

import pytest

from tests.real import registry
from tests.real.api.helpers.swarmd_command import ran, swarmd
from tests.real.swarm import RealSwarm
from tools.images import bases, oci

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

DATABASE = "postgres:private"
PASSWORD = "only-for-the-program"
#: Each program reads the secret only after it has changed its user.
PROGRAMS = f"""
x-base: &base
  image: busybox
  stop_signal: SIGKILL
  secrets: [password]
  command: sh -c 'cat /run/secrets/password && exec sleep 1000'
services:
  db:
    image: {DATABASE}
    environment: {{POSTGRES_PASSWORD_FILE: /run/secrets/password}}
    secrets: [password]
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 1m}}
  root: *base
  numbered: {{<<: *base, user: "4711", read_only: true}}
  script:
    <<: *base
    entrypoint: /start.sh
    volumes: [./start.sh:/start.sh:ro, ./passwd:/etc/passwd:ro]
    cap_drop: [ALL]
    cap_add: [SETUID, SETGID]
secrets: {{password: {{file: ./password}}}}
"""
FILES = {
    "compose.yaml": PROGRAMS,
    "password": PASSWORD,
    "passwd": "root:x:0:0::/:/bin/sh\napp:x:7:7::/:/bin/sh\nother:x:8:8::/:/bin/sh\n",
    "start.sh": '#!/bin/sh\nset -e\ncat /run/secrets/password\nexec su app -c "$3"\n',
}
VARIABLES = """
services:
  web:
    image: busybox
    stop_signal: SIGKILL
    command: sh -c 'exec sleep 1000' ${VALUE}
    environment: ["STRIPE_SK=${VALUE}"]
    labels: ["hook=${VALUE}"]
    healthcheck: {test: "true ${VALUE}", interval: 1s}
"""


def test_a_private_file_is_read_by_the_program_alone(swarm: RealSwarm, tmp_path: Path) -> None:
    image = tmp_path / "postgres.tar"
    image.write_bytes(oci.archive(bases.postgres(), DATABASE))
    for number in swarm.numbers:
        swarm.engine_docker(number, "load", "--input", str(image))
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "password").chmod(0o600)
    (tmp_path / "start.sh").chmod(0o755)
    project = ("-p", "private", "-f", str(tmp_path / "compose.yaml"))

    def within(service: str, user: str, script: str) -> str:
        (task,) = swarm.settled(f"private_{service}", 1)
        command = ("exec", "--user", user, task.container_id, "sh", "-c", script)
        return swarm.engine_docker(task.place, *command).strip()

    swarmd(swarm, "up", *project, "--pull", "never")
    expected = {"db": "70 400", "root": "0 400", "numbered": "4711 400", "script": "7 440"}
    for service, access in expected.items():
        assert within(service, "0", "stat -c '%u %a' /run/secrets/password") == access
        assert "denied" in within(service, "65534:65534", "cat /run/secrets/password 2>&1; true")
    query = f"PGPASSWORD={PASSWORD} psql -h $(hostname) -U postgres -Atc 'select 42'"
    assert within("db", "0", query) == "42"

    (tmp_path / "password").chmod(0o644)
    assert "Nothing had to change" in swarmd(swarm, "up", *project, "--pull", "never")
    swarmd(swarm, *project, "restart", "script")
    assert within("script", "7", "cat /run/secrets/password") == PASSWORD
    swarmd(swarm, "down", *project, "--volumes")


def test_values_are_printed_only_on_request(swarm: RealSwarm, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(VARIABLES)
    file = str(tmp_path / "compose.yaml")
    up = ("up", "-p", "values", "-f", file, "--pull", "never")
    for value in ("hush1", "hush2"):
        (tmp_path / ".env").write_text(f"VALUE={value}")
        assert "hush" not in swarmd(swarm, *up, "--detach", "--verbose")
    (tmp_path / ".env").write_text("VALUE=hush3")

    for command in (
        (*up, "--dry-run"),
        ("history", "values_web"),
        ("history", "values_web", "--json"),
        ("stack", "diff", "values"),
        ("stack", "plan", "-c", file, "--resolve-image", "never", "values"),
        ("stack", "rollback", "values", "--dry-run", "--no-resolve-image"),
        ("service", "update", "values_web", "--env-add", "STRIPE_SK=hush4", "--dry-run"),
    ):
        unasked = ran(swarm, *command)
        assert "environment.STRIPE_SK" in unasked.stdout, unasked
        assert "hush" not in unasked.stdout + unasked.stderr, unasked
        assert "hush2" in ran(swarm, *command, "--show-values").stdout, command
    swarmd(swarm, "down", "-p", "values")


def test_a_private_image_gets_the_login_at_each_deployment(
    swarm: RealSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The login that the service has stored must not make its image look public."""
    login = f"{registry.USER}:{registry.PASSWORD}"
    with registry.registry(swarm, tmp_path) as address:
        auths = {address: {"auth": base64.b64encode(login.encode()).decode()}}
        (tmp_path / "config.json").write_text(json.dumps({"auths": auths}))
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
        swarm.engine_docker(1, "tag", "busybox", f"{address}/closed:1")
        swarm.engine_docker(1, "--config", str(tmp_path), "push", f"{address}/closed:1")
        service = {
            "image": f"{address}/closed:1",
            "command": "sleep 1000",
            "stop_signal": "SIGKILL",
        }
        (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"web": service}}))
        up = ("up", "-p", "closed", "-f", str(tmp_path / "compose.yaml"), "--detach")
        for _ in range(2):
            assert f"your login for {address} is stored" in swarmd(swarm, *up)
        swarmd(swarm, "down", "-p", "closed")
