"""Which user owns a container's private secrets."""

import time

import pytest

from swarmd.agent.program_user import choose_owner, list_script_paths, needs_group_access
from swarmd.model.spec import ContainerSpec
from swarmd.ports.engine import Program

DEBIAN = """root:x:0:0:root:/root:/bin/bash
daemon:x:1:1:daemon:/usr/sbin:/usr/sbin/nologin
www-data:x:33:33:www-data:/var/www:/usr/sbin/nologin
nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin
"""
ALPINE = "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/sbin/nologin\n"
ADDED = f"{DEBIAN}db:x:999:999::/var/lib/db:/bin/sh\nlast:x:1000:1000::/home/last:/bin/sh\n"


@pytest.mark.parametrize(
    ("program", "passwd", "owner"),
    [
        (Program(user="db"), ADDED, 999),
        (Program(user="4711:0"), "", 4711),
        (Program(user="db:db", variables={"PUID": "5"}), ADDED, 999),
        (Program(), DEBIAN, 0),
        (Program(working_dir="/"), ALPINE, 0),
        (Program(working_dir="/app"), ALPINE, 0),
        (Program(), "", 0),
        (Program(user="root"), ADDED, 1000),
        (Program(variables={"PUID": "1234"}), ADDED, 1234),
        (Program(variables={"PUID": "9" * 10}), DEBIAN, 0),
        (Program(working_dir="/var/www/html"), ADDED, 33),
        (Program(command=("su-exec", "db:db", "serve")), ADDED, 999),
        (Program(), "broken\nname:x:text:1:::\n", 0),
    ],
)
def test_the_owner_is_the_programs_user(program: Program, passwd: str, owner: int) -> None:
    assert choose_owner(ContainerSpec(), program, passwd, []) == owner


@pytest.mark.parametrize(
    ("script", "owner"),
    [
        ('exec gosu db "$BASH_SOURCE" "$@"', 999),
        ('exec su-exec nobody "$@"', 65534),
        ("SETPRIV='/usr/bin/setpriv --reuid db --regid db'", 999),
        ('exec setpriv --reuid=77 "$@"', 77),
        ("exec start-stop-daemon --start --chuid db:db", 999),
        ("su -s /bin/sh db -c serve", 999),
        ("su - db", 999),
        ("exec chroot --userspec=db / serve", 999),
        ("exec s6-setuidgid db serve", 999),
        ("sudo -E -u db serve", 999),
        ('exec gosu "${APP_USER}" serve', 999),
        ("gosu daemon prepare\nexec gosu db serve", 999),
        ("exec gosu db serve\n# gosu daemon", 999),
        ('exec gosu "$unknown" serve', 1000),
    ],
)
def test_a_start_script_names_the_user(script: str, owner: int) -> None:
    program = Program(variables={"APP_USER": "db"})
    assert choose_owner(ContainerSpec(), program, ADDED, [script]) == owner


@pytest.mark.parametrize(
    "script", ["su -s @" * 8000, "su a\n" * 10000, f"gosu {'$A' * 5000}"], ids=["su", "users", "$"]
)
def test_no_image_keeps_the_daemon_busy(script: str) -> None:
    passwd = "".join(f"u{number}:x:0:0:::\n" for number in range(10000))
    program = Program(variables={"A": "a" * 100_000})
    start = time.process_time()
    assert choose_owner(ContainerSpec(), program, passwd, [script]) == 0
    assert time.process_time() - start < 1


def test_a_long_path_is_searched_only_in_part() -> None:
    path = ":".join(f"/{number}" for number in range(1000))
    assert len(list_script_paths(Program(command=("run.sh",), variables={"PATH": path}))) < 20


@pytest.mark.parametrize(
    ("add", "drop", "owner", "needs_group"),
    [
        ((), (), 1000, False),
        ((), ("ALL",), 0, True),
        (("SETUID",), ("ALL",), 1000, True),
        (("SETUID", "DAC_OVERRIDE"), ("ALL",), 1000, False),
        (("ALL",), ("setuid",), 0, False),
    ],
)
def test_a_root_without_capabilities_can_still_read(
    add: tuple[str, ...], drop: tuple[str, ...], owner: int, needs_group: bool
) -> None:
    container = ContainerSpec(capability_add=add, capability_drop=drop)
    assert choose_owner(container, Program(), ADDED, []) == owner
    assert needs_group_access(container, Program()) == needs_group


@pytest.mark.parametrize(
    ("command", "paths"),
    [
        (("entrypoint.sh", "db"), ["/a/entrypoint.sh", "/b/entrypoint.sh", "/app/entrypoint.sh"]),
        (("tini", "--", "/start"), ["/start"]),
        (("sh", "-c", "cat /a | b"), []),
        (("bin/run",), ["/app/bin/run"]),
    ],
)
def test_where_a_start_script_may_be(command: tuple[str, ...], paths: list[str]) -> None:
    program = Program(command=command, variables={"PATH": "/a:/b"}, working_dir="/app")
    assert list_script_paths(program) == paths
