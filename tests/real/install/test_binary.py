"""The program that `make package` built: what it asks of a host, and its daemon on one."""

import asyncio
import base64
import contextlib
import filecmp
import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from tests.browser import console
from tests.real.alone import Alone
from tests.real.packages import newest, unpack
from tests.real.receivers import mail_server, webhook
from tests.unit.console.parts import Daemon, Page
from tools.lab.lab import Lab

pytestmark = [pytest.mark.real, pytest.mark.upgrade]

#: RHEL 9's.  Ubuntu 22.04, Debian 12 and whatever came later have more.
GLIBC = (2, 34)
#: What the host brings: its C library, and what that depends on.
HOSTS = {"libc.so.6", "libm.so.6", "libdl.so.2", "libpthread.so.0", "librt.so.1", "libutil.so.1"}
HOSTS |= {"ld-linux-x86-64.so.2", "ld-linux-aarch64.so.1", "libgcc_s.so.1"}
#: Imports all of swarmd that a package can run, and what libraries load by name.
IMPORT_ALL = """
import importlib, pkgutil, apprise, dns.rdtypes, lexicon.client, swarmd, tldextract
for module in pkgutil.walk_packages(swarmd.__path__, "swarmd."):
    if module.name not in ("swarmd.packager.downloads", "swarmd.packager.runtime"):
        importlib.import_module(module.name)
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """As the package has it in /usr/lib/swarmd."""
    return unpack(tmp_path_factory.mktemp("package"))


@pytest.fixture(scope="module")
def headers(folder: Path) -> dict[str, str]:
    """What the dynamic loader reads of each program and library, by its name."""
    found = {}
    for path in folder.rglob("*"):
        if path.is_file() and not path.is_symlink() and path.read_bytes()[:4] == b"\x7fELF":
            command = ["readelf", "--dynamic", path]
            done = subprocess.run(command, capture_output=True, text=True, check=True)
            versions = re.findall(rb"\0(GLIBC_[0-9.]+)(?=\0)", path.read_bytes())
            found[path.name] = done.stdout + b" ".join(versions).decode()
    return found


def test_no_file_needs_a_later_c_library_than_the_oldest_supported_system_has(
    headers: dict[str, str],
) -> None:
    needed = {
        name: max(
            (tuple(map(int, found)) for found in re.findall(r"GLIBC_(\d+)\.(\d+)", text)),
            default=(0, 0),
        )
        for name, text in headers.items()
    }
    assert {name: version for name, version in needed.items() if version > GLIBC} == {}
    assert max(needed.values()) > (2, 2), "the versions were read"


def test_every_library_is_inside_or_every_hosts(folder: Path, headers: dict[str, str]) -> None:
    needed = {name for text in headers.values() for name in re.findall(r"NEEDED.*\[(.*)\]", text)}
    assert "libssl.so.3" in needed
    assert needed - {path.name for path in folder.glob("lib/*")} <= HOSTS
    searched = {path for text in headers.values() for path in re.findall(r"PATH.*\[(.*)\]", text)}
    assert all(part.startswith("$ORIGIN") for path in searched for part in path.split(":"))


def run_python(folder: Path, code: str, *args: str) -> str:
    command = [folder / "bin/python", "-I", "-c", code, *args]
    return subprocess.check_output(command, env={}, text=True)


def test_it_has_all_that_it_imports_and_writes_no_bytecode(folder: Path) -> None:
    before = set(folder.rglob("*"))
    run_python(folder, IMPORT_ALL)
    assert set(folder.rglob("*")) == before


def test_it_has_the_hosts_roots_and_time_zones_and_reads_no_other_settings(folder: Path) -> None:
    code = "import sys, zoneinfo, swarmd.linux.ca_roots as r; print(zoneinfo.TZPATH[0], r.read_roots().decode())"
    zones, roots = run_python(folder, code).split(" ", 1)
    assert zones == "/usr/share/zoneinfo"
    assert roots.strip() == Path("/etc/ssl/certs/ca-certificates.crt").read_text().strip()
    assert b'OPENSSLDIR: "/usr/ssl"' in (folder / "lib/libcrypto.so.3").read_bytes()


def test_its_command_makes_the_same_package_again(folder: Path, tmp_path: Path) -> None:
    timestamp = int((folder / "bin/python").stat().st_mtime)
    environment = {"SOURCE_DATE_EPOCH": str(timestamp), "HOME": str(tmp_path)}
    subprocess.run([folder / "swarmd", "package"], cwd=tmp_path, env=environment, check=True)
    assert filecmp.cmp(tmp_path / newest().name, newest(), shallow=False)


def test_everybody_may_run_it_and_root_alone_may_change_it(folder: Path) -> None:
    """Whatever the builder's umask was."""
    wrong = {}
    for path in (folder, *folder.rglob("*")):
        mode = path.stat().st_mode
        wanted = 0o755 if mode & 0o100 else 0o644
        if mode & 0o777 != wanted:
            wrong[path.name] = oct(mode)
    assert wrong == {}


def test_its_restic_is_new_enough_and_restores_what_it_saved(folder: Path, tmp_path: Path) -> None:
    def restic(*argv: str) -> str:
        flags = ("--repo=repository", "--insecure-no-password", "--no-cache")
        command = [folder / "restic", *flags, *argv]
        return subprocess.check_output(command, cwd=tmp_path, env={}, text=True)

    assert tuple(map(int, restic("version").split()[1].split("."))) >= (0, 19, 1)
    (tmp_path / "file").write_text("kept")
    restic("init")
    restic("backup", "file")
    assert restic("dump", "latest", "file") == "kept"


def test_it_has_the_licence_of_restic(folder: Path) -> None:
    assert "License: BSD-2-clause" in (folder / "licenses/restic/copyright").read_text()


def test_it_sends_mail_and_calls_webhooks(folder: Path) -> None:
    with mail_server() as mail, webhook() as hook:
        for address in (mail.address, hook.address, hook.address.replace("http", "json")):
            order = json.dumps([address, {"title": "wéb", "body": "is down", "kind": "failure"}])
            subprocess.run([folder / "swarmd", "sender"], input=order.encode(), check=True)
    assert mail.titles() + hook.titles() == ["wéb"] * 3


def test_another_text_of_pysyncobj_is_refused(tmp_path: Path) -> None:
    changed = unpack(tmp_path)
    text = next(changed.rglob("pysyncobj/syncobj.py"))
    text.write_text(text.read_text().replace("raftMinTimeout", "raftMaxTimeout"))
    argv = [changed / "swarmd", "daemon", "--state-dir", tmp_path / "state"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "pysyncobj 0.3.17 was changed" in done.stderr
    assert not (tmp_path / "state").exists()


@pytest.fixture
def alone(lab: Lab, engine_bin: Path, folder: Path, tmp_path: Path) -> Iterator[Alone]:
    made = Alone(lab, engine_bin / "docker", tmp_path)
    made.daemon.binary = folder / "swarmd"
    yield made
    made.daemon.binary = None
    made.swarm.power_off()


def test_a_container_runs_on_while_the_daemon_is_restarted_from_the_binary(alone: Alone) -> None:
    alone.form()
    pid = alone.daemon.pid()
    assert Path(f"/proc/{pid}/exe").resolve() == alone.daemon.binary.with_name("bin") / "python"
    assert Path(f"/proc/{pid}/comm").read_text() == "swarmd\n"
    alone.daemon.end()
    alone.check()
    assert alone.daemon.pid() != pid


async def test_the_console_has_its_files_and_plans_an_upload(folder: Path, tmp_path: Path) -> None:
    files = {"a.yml": base64.b64encode(b"services: {web: {image: busybox}}").decode()}
    async with Daemon(tmp_path).serving() as daemon, contextlib.AsyncExitStack() as stack:
        starting = console(daemon.host, program=[str(folder / "swarmd")])
        served = await asyncio.to_thread(stack.enter_context, starting)
        origin, _, code = served.url.partition("/#login=")
        page = Page(await stack.enter_async_context(aiohttp.ClientSession(origin)))
        async with page.http.get("/vendor/xterm.js") as script:
            assert "Terminal" in await script.text()
        await page.log_in(code=code)
        plan = await page.ok("/api/stacks/plan", {"stack": "a", "main": "a.yml", "files": files})
    assert "a_web" in [one["Name"] for one in plan["differences"]]
