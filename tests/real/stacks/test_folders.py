"""Mounted folders bring files and take writes, with real owners, engines and sizes."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.real.swarm import RealSwarm
from tests.unit.agent.helpers.folder_store import SQLITE, write
from tools.images import bases, oci

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm, pytest.mark.timeout(900)]

PGDATA = "/var/lib/postgresql/data"
READY = "until pg_isready -qh 127.0.0.1; do sleep 0.3; done"
#: The dump has no `--clean`, so it loads only into an empty database.
DATABASE = {
    "image": "postgres:17-alpine",
    "environment": {"POSTGRES_PASSWORD": "secret"},
    "volumes": [f"./data/db:{PGDATA}"],
    "deploy": {
        "labels": {
            "swarmd.backup-command": "pg_dump -U postgres",
            "swarmd.restore-command": f"sh -c '{READY}; psql -U postgres -v ON_ERROR_STOP=1'",
            "swarmd.dump-covers": PGDATA,
        }
    },
}


class Project:
    def __init__(self, swarm: RealSwarm, folder: Path) -> None:
        self.swarm = swarm
        self.folder = folder

    def declare(self, others: Mapping[str, object] = {}, **keys: object) -> None:
        app = {"image": "busybox", "stop_signal": "SIGKILL", "command": "sleep 1000", **keys}
        services = {"app": app, **others}
        write(self.folder, {"compose.yaml": json.dumps({"name": "dirs", "services": services})})

    def run(self, *argv: str, status: int = 0) -> str:
        command = [sys.executable, "-m", "swarmd", "--host", self.swarm.daemons[1].url, *argv]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)
        print(f"$ swarmd {' '.join(argv)}\n{done.stdout}{done.stderr}")  # noqa: T201 - for a failure
        assert done.returncode == status
        return done.stdout + done.stderr

    def up(self, *flags: str, status: int = 0) -> str:
        return self.run("up", "--pull=never", *flags, status=status)

    def execute(self, script: str, service: str = "app") -> list[str]:
        (task,) = self.swarm.settled(f"dirs_{service}", 1)
        argv = ("exec", task.container_id, "sh", "-ec", script)
        return self.swarm.engine_docker(task.place, *argv).split()


@pytest.fixture
def project(swarm: RealSwarm, tmp_path: Path) -> Iterator[Project]:
    yield (made := Project(swarm, tmp_path))
    made.run("down", "--volumes")
    for number in swarm.numbers:
        swarm.eventually(
            "its containers are gone",
            lambda n=number: not swarm.engine_docker(n, "ps", "-aqf", "name=^dirs_"),
        )
        if names := swarm.engine_docker(number, "volume", "ls", "-qf", "name=dirs_").split():
            swarm.docker(number, "volume", "rm", *names)


def test_edits_and_writes_meet_through_a_rollback_and_a_move(project: Project) -> None:
    folder = project.folder
    swarm = project.swarm
    files = {"conf/main": "good\n", "pwfile": "ada\n", "app.db": SQLITE, "data/.gitkeep": ""}
    write(folder, files)
    (folder / "pwfile").chmod(0o600)
    for name in ("data", "conf", "pwfile", "app.db"):
        os.chown(folder / name, 1000, 1000)
    project.declare(
        command="sh -ec 'chown 977 /pwfile /conf/main; grep good /conf/main; sleep 1000'",
        volumes=["./conf:/conf", "./pwfile:/pwfile", "./app.db:/app.db", "./data:/data"],
    )
    assert "good" in project.run("run", "--rm", "-T", "--pull=never", "app", "cat", "/conf/main")
    project.up()
    owners = project.execute("stat -c %u /data /conf /app.db /pwfile; ls -A /conf; ls -A /data")
    assert owners == ["1000", "1000", "1000", "977", "main"]
    project.execute("echo bob >> /pwfile; echo made > /conf/own; echo row >> /app.db")

    write(folder, {"conf/main": "typo\n", "data/job": "1\n"})
    assert "is back at revision" in project.up(status=1)
    assert project.execute("cat /conf/*; ls /data") == ["good", "made"]

    (task,) = swarm.settled("dirs_app", 1)
    project.run("volume", "move", "dirs_app.1", swarm.host(task.place % 3 + 1))
    write(folder, {"conf/main": "good too\n", "pwfile": "eve\n"})
    assert "--overwrite-files ./pwfile`" in project.up(status=1)
    project.up("-d", "--overwrite-files", "./pwfile")
    script = "cat /conf/* /data/job /pwfile /.swarmd/*/*/replaced/*/pwfile; tail -c 4 /app.db"
    assert " ".join(project.execute(script)) == "good too made 1 eve ada bob row"


def test_ten_thousand_files_travel_beside_raft_and_an_edit_travels_alone(project: Project) -> None:
    for number in range(10_000):
        path = project.folder / f"site/{number // 100}/{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(4_000))
    project.declare(volumes=["./site:/site:ro", "/site/0"])

    def send() -> str:
        return project.up("-d", "--node", project.swarm.host(2))

    (project.folder / "site/0").rename(project.folder / "site/100")
    write(project.folder, {"site/0/covered": "by another mount"})
    assert "and 9,997 more" in send()
    script = "find . -type f | LC_ALL=C sort | grep -v covered | xargs cat | md5sum"
    local = subprocess.check_output(["sh", "-c", script], cwd=project.folder / "site", text=True)
    assert project.execute(f"cd /site; {script}") == local.split()
    for kind in ("config", "secret"):
        assert "dirs_" not in project.run(kind, "ls")
    project.up("--wait")  # until the leader has stopped watching the new task
    assert "Nothing had to change" in send()
    write(project.folder, {"site/1/100": "edited"})
    assert "sent (6B): ./site/1/100\n" in send()
    assert project.execute("touch /site/x 2>/dev/null || cat /site/1/100") == ["edited"]


def test_a_database_in_a_part_comes_back_from_its_dump_and_the_rest_from_files(
    project: Project, tmp_path_factory: pytest.TempPathFactory
) -> None:
    swarm = project.swarm
    image = tmp_path_factory.mktemp("image") / "postgres.tar"
    image.write_bytes(oci.archive(bases.postgres(), DATABASE["image"]))
    for number in swarm.numbers:
        swarm.engine_docker(number, "load", "--input", str(image))
    write(project.folder, {"data/private": "sent", "password": "a password of over 20 characters"})
    project.run("secret", "create", "store", "password")
    store = tmp_path_factory.mktemp("store")
    project.run("swarm", "update", f"--backup-to={store}", "--backup-secret=store")
    project.declare({"db": DATABASE}, volumes=["./data:/data"])
    project.up()

    def query(statement: str) -> list[str]:
        return project.execute(f"{READY}; psql -U postgres -Atc '{statement}'", "db")

    def check_saved_state() -> None:
        assert query("SELECT count(*) FROM orders") == ["700"]
        assert project.execute("cat /data/photo; echo; cat /data/private") == ["saved", "sent"]

    assert project.execute("find /.swarmd -type f", "db") == []
    assert project.execute("grep -rl sent /.swarmd")
    query("CREATE TABLE orders AS SELECT generate_series(1, 700)")
    project.execute("echo saved >/data/photo; touch /data/db/copied-live")
    assert "WARNING" not in project.run("volume", "backup", "dirs_db")
    query("DELETE FROM orders")
    project.execute("rm /data/photo")
    assert "WARNING" not in project.run("volume", "restore", "dirs_db")
    check_saved_state()
    assert "copied-live" not in project.execute("ls /data/db")

    (task,) = swarm.settled("dirs_db", 1)
    target = task.place % 3 + 1
    project.run("volume", "move", "dirs_db", swarm.host(target))
    assert [task.place for task in swarm.settled("dirs_db", 1)] == [target]
    check_saved_state()

    project.run("volume", "export", "dirs_dir.data..sent", "store.tar")

    # Without a dump, the backup stops the tasks and takes the files.
    project.run("service", "update", "-d", "--label-rm=swarmd.backup-command", "dirs_db")
    project.run("volume", "backup", "dirs_db")
    query("SELECT 1")
    project.execute("mv /data/db /data/gone; rm /data/photo")
    project.run("service", "update", "-d", "--force", "--update-failure-action=continue", "dirs_db")
    advice = f"the volume at {PGDATA} has no db: if it had data, restore a backup"
    swarm.eventually(
        "the task says why",
        lambda: advice in swarm.docker(1, "service", "ps", "--no-trunc", "dirs_db"),
    )
    project.run("volume", "restore", "dirs_db")
    check_saved_state()
    project.run("swarm", "update", "--backup-to=")
