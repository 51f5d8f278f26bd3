"""Helper processes: their units, their standard error, and whether their code was replaced."""

import asyncio
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from swarmd.linux.background import STOPS_LAST, apart, is_journal, runs_replaced_code
from swarmd.linux.networking.kernel import LinuxKernel

ROOT = Path(__file__).parents[3]


def fake_systemd(folder, monkeypatch, systemctl):
    for name, script in {"test": "true", "systemctl": systemctl}.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o700)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)


@pytest.mark.parametrize(
    ("state", "status", "has_unit"),
    [("running", 0, True), ("starting", 1, True), ("degraded", 1, True), ("stopping", 1, False)],
)
def test_a_helper_gets_no_unit_during_a_shutdown(tmp_path, monkeypatch, state, status, has_unit):
    fake_systemd(tmp_path, monkeypatch, f"echo {state}; exit {status}")
    assert ("systemd-run" in asyncio.run(apart(LinuxKernel(), "Routes", STOPS_LAST))) == has_unit


@pytest.mark.parametrize(
    ("loaded", "unit"),
    [("", "proxy"), ("proxy", "proxy-2"), ("proxy-2", "proxy"), ("proxy proxy-2", "proxy-3")],
)
def test_a_unit_has_a_number_only_beside_a_predecessor(tmp_path, monkeypatch, loaded, unit):
    rows = "".join(f"swarmd-{name}.service loaded active running\n" for name in loaded.split())
    fake_systemd(tmp_path, monkeypatch, f"echo '{rows}'")
    command = asyncio.run(apart(LinuxKernel(), "Routes", STOPS_LAST, "proxy"))
    assert f"--unit=swarmd-{unit}.service" in command


def test_needrestart_spares_the_unit_of_each_helper():
    source = "".join(file.read_text() for file in ROOT.glob("swarmd/**/*.py"))
    calls = re.findall(
        r"(?s)await (?:start_apart\(|apart\(\s*(?:self\._kernel,|kernel, \"))(.*?)\)\n", source
    )
    names = {re.search(r'"([a-z0-9-]+)",?\s*$', arguments)[1] for arguments in calls}
    config = (ROOT / "packaging/deb/needrestart.conf").read_text()
    assert set(re.search(r"swarmd-\((.*?)\)", config)[1].split("|")) == names


def test_the_journals_variable_counts_only_for_the_stream_that_it_names(tmp_path, monkeypatch):
    with (tmp_path / "journal").open("w") as journal, (tmp_path / "pipe").open("w") as other:
        status = os.fstat(journal.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{status.st_dev}:{status.st_ino}")
        assert (is_journal(journal.fileno()), is_journal(other.fileno())) == (True, False)


def test_a_program_counts_as_replaced_only_when_it_has_a_successor(tmp_path):
    program = Path(shutil.copy(shutil.which("cat"), tmp_path / "cat"))
    with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        os.write(process.stdin.fileno(), b"started\n")
        process.stdout.readline()
        assert not runs_replaced_code(process.pid)
        program.unlink()
        assert not runs_replaced_code(process.pid)
        shutil.copy(shutil.which("cat"), program)
        assert runs_replaced_code(process.pid)
    assert not runs_replaced_code(process.pid)
