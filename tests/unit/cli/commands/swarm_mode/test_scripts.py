"""What a failing script may leave behind, and what its error may show."""

import subprocess

import pytest

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.swarm_mode import _scripts, _secrets
from swarmd.cli.commands.swarm_mode._record import FOLDER
from swarmd.errors import ProgramError
from tests.unit.daemon.helpers.arrival import make_id


def test_a_truncated_record_does_not_replace_the_stored_one(tmp_path):
    script = _scripts.WRITE_RECORD.replace(FOLDER, str(tmp_path))
    statuses = [
        subprocess.run(["sh", "-c", script], input=data, check=False).returncode
        for data in (b"{}\n", b'{"trunc', b"")
    ]
    assert statuses == [0, 1, 1]
    assert (tmp_path / "record.json").read_text() == "{}\n"


def test_a_failed_read_shows_none_of_the_secrets_before_it(swarm, tmp_path, monkeypatch):
    monkeypatch.setattr(remote, "build_argv", lambda _login, script: ("sh", "-c", script))
    swarm.facts["h1"]["info"]["DockerRootDir"] = str(tmp_path)
    folder = tmp_path / "containers/reader/mounts/secrets"
    folder.mkdir(parents=True)
    (folder / "first").write_text("hidden")
    task = {"ID": make_id("task"), "Status": {"ContainerStatus": {"ContainerID": "reader"}}}
    node = swarm.move().nodes[0]
    assert _secrets._read_files(node, task, ["first"]) == {"first": "aGlkZGVu"}
    with pytest.raises(ProgramError) as caught:
        _secrets._read_files(node, task, ["first", "missing"])
    assert "aGlkZGVu" not in str(caught.value)
