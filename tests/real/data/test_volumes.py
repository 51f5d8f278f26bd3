"""Moves, backups and restores of a volume with real rsync and restic.

The tests are the steps of one story, in this order.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.advice import find_commands
from tests.real.swarm import SLEEP, RealSwarm
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

PASSWORD = "a password of more than twenty characters"
#: All that a copy must keep, and a name that is an option.
FILL = """
mkdir -p folder; echo one >folder/file; ln folder/file link; ln -s /etc/passwd symlink; mkfifo pipe
echo two >./'--delete $(x)'; truncate -s 64M sparse; echo end >>sparse
chown 70:71 . folder/file; chmod 4750 folder/file; chmod 710 .
"""
XATTR = "import os, sys; os.setxattr(sys.argv[1] + '/link', 'user.kept', b'yes')"
SHOW = """
find . -printf '%p %y %m %U:%G %l\\n' -type f -printf '%p %n %s %T@\\n' | sort
cat link ./--delete*; test $(du -k sparse | cut -f1) -lt 9000 && echo sparse
python3 -c "import os; print(os.getxattr('link', 'user.kept'))"
"""


@pytest.fixture(scope="module")
def swarm(hosts: RealSwarm) -> Iterator[RealSwarm]:
    """One manager and two workers, and a sticky slot on the first of these."""
    hosts.reset()
    hosts.form(managers=1)
    hosts.docker(1, "node", "update", "--label-add=swarmd.home.db.1=yes", hosts.host(2))
    mount = "--mount=type=volume,source=moved,target=/data,per=slot"
    said(hosts, "service", "create", "-d", "--no-resolve-image", "--name=db", mount, *SLEEP)
    hosts.settled("db", 1)
    yield hosts
    hosts.empty()
    for number in hosts.numbers:
        if volumes := hosts.engine_docker(number, "volume", "ls", "-qf", "name=moved-").split():
            hosts.docker(number, "volume", "rm", *volumes)


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """All hosts of a lab see this folder, as if it were mounted on each."""
    return tmp_path_factory.mktemp("store")


def said(swarm: RealSwarm, *argv: str, status: int = 0, text: str = "") -> str:
    command = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url, *argv]
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=stretch(90), check=False
    )
    assert done.returncode == status, done.stdout + done.stderr + swarm.logs()
    print(f"$ swarmd {' '.join(argv)}\n{done.stdout}{done.stderr}")  # noqa: T201 - for a failure
    return done.stdout + done.stderr


def within(swarm: RealSwarm, number: int, script: str, volume: str = "moved-1") -> str:
    """What a script prints in a volume's directory."""
    path = swarm.engine_docker(number, "volume", "inspect", "-f", "{{.Mountpoint}}", volume).strip()
    return swarm.lab.run(swarm.host(number), ["env", "-C", path, "sh", "-ec", script])


def volumes(swarm: RealSwarm, number: int) -> list[str]:
    return swarm.engine_docker(number, "volume", "ls", "-qf", "name=moved-").split()


def test_a_move_keeps_owners_modes_links_attributes_and_holes(swarm: RealSwarm) -> None:
    within(swarm, 2, f'{FILL}python3 -c "{XATTR}" .')
    before = within(swarm, 2, SHOW)
    plan = said(swarm, "volume", "move", "--dry-run", "moved-1", swarm.host(3))
    assert f"(moved-1) from {swarm.host(2)} to {swarm.host(3)}" in plan
    assert volumes(swarm, 3) == []

    said(swarm, "volume", "move", "db.1", swarm.host(3))
    assert [one.place for one in swarm.running("db")] == [3]
    assert within(swarm, 3, SHOW) == before == within(swarm, 2, SHOW)
    swarm.eventually("only the volume is left", lambda: volumes(swarm, 3) == ["moved-1"])


def test_a_drain_takes_the_data_along_and_keeps_the_old_copy_that_it_meets(
    swarm: RealSwarm,
) -> None:
    within(swarm, 3, "echo newer >>link")
    before = within(swarm, 3, SHOW)
    swarm.docker(1, "node", "update", "--availability=pause", swarm.host(1))
    drained = said(swarm, "node", "drain", "--move-data", swarm.host(3))
    assert drained.endswith(f"Node {swarm.host(3)} is drained.\n")
    assert within(swarm, 2, SHOW) == before
    (kept,) = [name for name in volumes(swarm, 2) if "-before-" in name]
    assert kept in drained
    assert within(swarm, 2, "cat link", kept) == "one\n"
    said(swarm, "volume", "rm", "moved-1")  # an ended task's container still has the old copy
    assert (volumes(swarm, 3), within(swarm, 2, SHOW)) == ([], before)


def test_a_wrong_place_or_password_is_refused(swarm: RealSwarm, store: Path) -> None:
    said(swarm, "secret", "create", "store", "-", text=f"{PASSWORD}\n")
    said(swarm, "secret", "create", "wrong", "-", text=f"not {PASSWORD}\n")
    keys = "AWS_ACCESS_KEY_ID=some-key\nAWS_SECRET_ACCESS_KEY=some-secret\n"
    said(swarm, "secret", "create", "s3", "-", text=f"RESTIC_PASSWORD={PASSWORD}\n{keys}")
    update = ("swarm", "update", "--backup-to")
    said(swarm, *update, str(store), "--backup-secret=store")
    assert "password does not open" in said(
        swarm, *update, str(store), "--backup-secret=wrong", status=1
    )
    closed = said(swarm, *update, "s3:http://127.0.0.1:9/bucket", "--backup-secret=s3", status=1)
    assert "cannot be reached" in closed
    assert "opens the swarm's backups" in said(swarm, "secret", "rm", "store", status=1)
    labels = swarm.daemons[1].get("/swarm")["Spec"]["Labels"]
    assert labels == {"swarmd.backup-to": str(store), "swarmd.backup-secret": "store"}


def test_a_restore_brings_a_stopped_copy_back_and_keeps_what_was_there(swarm: RealSwarm) -> None:
    before = within(swarm, 2, SHOW)
    assert "(stopped)" in said(swarm, "volume", "backup", "db")
    within(swarm, 2, "find . -mindepth 1 -delete")
    assert "is empty, and had files" in said(swarm, "volume", "backup", "db", status=1)
    within(swarm, 2, "echo mistake >link")
    assert "oldest backup" in said(swarm, "volume", "restore", "db.1", "--at=yesterday", status=1)

    restored = said(swarm, "volume", "restore", "db.1")
    assert within(swarm, 2, SHOW) == before
    assert within(swarm, 2, "cat link", restored.split()[-1].removesuffix(".")) == "mistake\n"
    assert [one.place for one in swarm.running("db")] == [2]


def test_a_dump_that_fails_or_is_empty_is_no_backup(swarm: RealSwarm) -> None:
    for command, error in (
        ("sh -c 'echo half; echo broken >&2; exit 3'", "sh exited with 3: broken"),
        ("true", "true printed nothing"),
    ):
        said(swarm, "service", "update", "-d", "--backup-command", command, "db")
        assert error in said(swarm, "volume", "backup", "db", status=1)
    assert (
        said(swarm, "volume", "backups", "db", "--format", "{{.Slot}} {{.Mode}}")
        == "db.1 stopped\n"
    )


def test_a_dump_that_is_cancelled_or_fails_ends_its_processes(swarm: RealSwarm) -> None:
    (task,) = swarm.running("db")

    def count() -> int:
        return swarm.engine_docker(2, "exec", task.container_id, "ps").count("sleep 77")

    def start(script: str) -> None:
        said(swarm, "service", "update", "-d", f"--backup-command=sh -c '{script}'", "db")
        said(swarm, "volume", "backup", "-d", "db")

    # An orphan, a child with a session of its own, and one that ignores SIGTERM.
    start('(sleep 771 &); setsid sleep 772 & trap "" TERM; sleep 773; true')
    swarm.eventually("the dump runs", lambda: count() >= 4)
    said(swarm, "volume", "cancel", "db")
    swarm.eventually("its processes have ended", lambda: count() == 0)

    start("sleep 774 >/dev/null 2>&1 & exit 3")
    swarm.eventually("the dump has failed", lambda: "exited with 3" in said(swarm, "volume", "ps"))
    swarm.eventually("its child has ended", lambda: count() == 0)
    assert swarm.running("db") == (task,)


def test_a_restore_command_ends_when_its_caller_is_killed(swarm: RealSwarm) -> None:
    """A scratch service would be removed anyway, so it runs in the slot's own task."""
    (task,) = swarm.running("db")
    pipe = f"{sys.executable} -m swarmd pipe --input /run/docker.sock {task.container_id}"
    path = swarm.engine_docker(2, "volume", "inspect", "-f", "{{.Mountpoint}}", "moved-1").strip()
    command = """sh -c 'trap "" TERM; touch /data/begun; sleep 775; true'"""
    script = f"{pipe} {command} & until rm {path}/begun; do sleep 0.5; done; kill -KILL $!"
    swarm.lab.run(swarm.host(2), ["timeout", "60", "sh", "-c", script])
    swarm.eventually(
        "it has ended",
        lambda: "sleep 775" not in swarm.engine_docker(2, "exec", task.container_id, "ps"),
    )


def test_a_dump_that_does_not_load_leaves_the_slot_running_on_its_data(swarm: RealSwarm) -> None:
    commands = ("--backup-command=cat /data/link", "--restore-command=sh -c 'cat; exit 4'")
    said(swarm, "service", "update", "-d", *commands, "db")
    said(swarm, "volume", "backup", "db")
    tasks = swarm.running("db")
    before = set(volumes(swarm, 2))
    assert "sh exited with 4" in said(swarm, "volume", "restore", "db", status=1)
    assert swarm.running("db") == tasks
    swarm.eventually("it leaves nothing", lambda: set(volumes(swarm, 2)) <= before)
    assert swarm.docker(1, "service", "ls", "--format", "{{.Name}}") == "db\n"
    assert "restore of db.1 failed" in said(swarm, "history", "db")
    assert " ago" in said(swarm, "volume", "ls", "--format", "{{.LastBackup}}")
    said(swarm, "volume", "ps")


def test_a_dump_is_whole_although_the_storage_stalls_at_its_end(swarm: RealSwarm) -> None:
    """Each size ends in another of the engine's buffers."""
    (task,) = swarm.running("db")
    sizes = [str(size) for size in range(1_200_000, 2_300_000, 100_000)]
    pipe = f"{sys.executable} -m swarmd pipe /run/docker.sock {task.container_id}"
    script = f"for n; do {pipe} head -c $n /dev/zero | {{ head -c 1; sleep 4; cat; }} | wc -c & done; wait"
    assert sorted(swarm.lab.run(swarm.host(2), ["sh", "-c", script, "sh", *sizes]).split()) == sizes


def test_a_dump_comes_back_with_the_volumes_that_it_does_not_cover(swarm: RealSwarm) -> None:
    old = said(swarm, "volume", "backups", "db", "--format", "{{.ID}} {{.Mode}}").split()
    mount = "--mount-add=type=volume,source=moved-uploads,target=/uploads"
    update = ("service", "update", "--update-monitor=1s", "--restore-command=dd of=/data/link")
    assert "swarmd.dump-covers" in said(swarm, *update, mount, "db")
    within(swarm, 2, f'{FILL}python3 -c "{XATTR}" .', "moved-uploads")
    before = within(swarm, 2, SHOW, "moved-uploads")
    said(swarm, "volume", "backup", "db")
    within(swarm, 2, "rm -r folder", "moved-uploads")
    (warning,) = said(swarm, "volume", "restore", "db").split("WARNING")[1:]
    assert "moved-uploads" not in warning.splitlines()[0]
    assert within(swarm, 2, SHOW, "moved-uploads") == before
    assert within(swarm, 2, "ls") == "link\n"

    restored = said(swarm, "volume", "restore", "db", "--at", old[old.index("dump") - 1])
    assert "WARNING: this backup has nothing of volume moved-uploads" in restored
    assert within(swarm, 2, SHOW, "moved-uploads") == before


def test_a_dump_that_covers_no_volume_is_loaded_over_the_saved_files(swarm: RealSwarm) -> None:
    within(swarm, 2, "echo kept >upload")
    said(swarm, "volume", "backup", "db")
    assert "or to none, and restore this backup again" in said(swarm, "volume", "restore", "db")
    assert within(swarm, 2, "ls") == "link\n"
    said(swarm, "service", "update", "-d", "--dump-covers=none", "db")
    assert "WARNING" not in said(swarm, "volume", "restore", "db")
    assert within(swarm, 2, "cat upload") == "kept\n"


def test_a_token_imports_a_folder_before_the_first_up_and_exports_it(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """On a host outside the swarm, where no `docker` is in the command's path."""
    said(swarm, "swarm", "update", "--api-listen", ":2376")
    token = said(swarm, "token", "create", "--role=deploy", "--stack=moved-in", "ci").split()[0]
    remote = f"SWARMD_HOST=https://{swarm.ip(1)}:2376 SWARMD_TOKEN={token} PATH=/nowhere"

    def laptop(script: str) -> str:
        script = f'swarmd() {{ {remote} {sys.executable} -m swarmd "$@"; }}; exec 2>&1; {script}'
        return swarm.lab.run(swarm.host(4), ["env", "-C", str(tmp_path), "sh", "-ec", script])

    service = {"image": SLEEP[0], "command": SLEEP[1:], "volumes": ["./pg:/data"]}
    (tmp_path / "compose.yaml").write_text(
        json.dumps({"name": "moved-in", "services": {"db": service}})
    )
    show = SHOW.replace("-lt 9000", "-ge 0")  # holes are filled
    volume = "moved-in_dir.pg"
    swarm.eventually("the API listens", lambda: "Ready" in laptop("swarmd node ls || true"))
    refusal = laptop("mkdir pg; touch pg/$(printf 'not-utf8-\\377'); ! swarmd up")
    (advice,) = find_commands(refusal, SERVICE="db")
    before = laptop(f'cd pg; rm not-*; {FILL}python3 -c "{XATTR}" .; {show}')
    assert f"Volume {volume} on" in laptop(advice)
    laptop("swarmd up -d --pull never")
    (task,) = swarm.running("moved-in_db")
    assert within(swarm, task.place, show, volume) == before

    within(swarm, task.place, "echo newer >link", volume)
    assert "add --replace" in laptop("! swarmd volume import db ./pg")
    cut = "! { tar -C pg -c . | head -c 999999 | swarmd volume import --replace db -; }"
    assert "make it again" in laptop(cut)
    assert swarm.running("moved-in_db") == (task,)

    laptop("swarmd volume export db - 2>/dev/null | head -c 1")  # its reader goes away
    laptop("swarmd volume export db db.tar")
    assert laptop("ls db*; mkdir db; tar -C db -xf db.tar; cat db/link") == "db.tar\nnewer\n"
    assert "exists already" in laptop("! swarmd volume export db db.tar")
    kept = laptop("swarmd volume import --replace db ./pg").split()[-1].removesuffix(".")
    assert within(swarm, task.place, show, volume) == before
    assert within(swarm, task.place, "cat link", kept) == "newer\n"
    said(swarm, "volume", "rm", "--force", kept)
    assert kept not in volumes(swarm, task.place)

    laptop("swarmd down; swarmd volume export db down.tar")
    own = ("-f", str(tmp_path / "compose.yaml"), "-p", "moved-2", "--node", swarm.host(1))
    said(swarm, "volume", "import", *own, "db", str(tmp_path / "down.tar"))
    assert within(swarm, 1, show, "moved-2_dir.pg") == before


def test_a_drain_by_the_docker_command_takes_a_host_folder_along_and_back(swarm: RealSwarm) -> None:
    """Each host of a lab has its own /etc."""
    folder = "/etc/uploads/files"

    def on(number: int, script: str) -> str:
        return swarm.lab.run(swarm.host(number), ["sh", "-ec", script])

    def drain(home: int, other: int) -> None:
        swarm.docker(1, "node", "update", "--availability=active", swarm.host(other))
        swarm.docker(1, "node", "update", "--availability=drain", swarm.host(home))
        swarm.eventually("it has moved", lambda: bool(swarm.containers("uploads", [other])))

    swarm.empty()
    for number, availability in ((1, "pause"), (2, "active"), (3, "pause")):
        swarm.docker(1, "node", "update", f"--availability={availability}", swarm.host(number))
    on(2, f"mkdir -p {folder}; echo one >{folder}/file")
    flags = ("--name=uploads", "--sticky", f"--mount=type=bind,source={folder},target=/data")
    said(swarm, "service", "create", "-d", "--no-resolve-image", *flags, *SLEEP)
    swarm.settled("uploads", 1)
    drain(2, 3)
    on(3, f"echo two >>{folder}/file")
    drain(3, 2)
    assert on(2, f"cat {folder}/file {folder}-before-*/file") == "one\ntwo\none\n"
