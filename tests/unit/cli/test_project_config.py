"""`swarmd config` prints a project, and needs no swarm for that."""

from pathlib import Path

import yaml

from swarmd.cli.main import run

FILE = """
name: shop
services:
  web: {image: "web:${TAG}", command: echo $$HOME, volumes: [./data:/data, ~/x:/x]}
  tool: {image: tool, profiles: [tools]}
"""


def test_the_merged_files_are_printed_and_can_be_read_again(tmp_path, monkeypatch, capsys) -> None:
    def type_line(line: str, status: int = 0) -> str:
        assert run(["--host", f"unix://{tmp_path}/none", *line.split()]) == status
        return capsys.readouterr().out

    monkeypatch.chdir(tmp_path)
    assert "Manage Swarm configs" in type_line("config")
    type_line("config -q", 1)
    Path("compose.yaml").write_text(FILE)
    Path("compose.override.yaml").write_text("services: {web: {user: app}}")
    Path(".env").write_text("TAG=2")
    Path("merged.yaml").write_text(merged := type_line("config"))
    web = yaml.safe_load(merged)["services"]["web"]
    assert (web["image"], web["user"], web["command"]) == ("web:2", "app", ["echo", "$$HOME"])
    assert yaml.safe_load(type_line("-f merged.yaml config")) == yaml.safe_load(merged)
    assert type_line("--profile tools config --services") == "tool\nweb\n"
    assert type_line("config -q") == ""
    type_line("-p shop config ls", 125)
    Path("compose.override.yaml").write_text("services: {web: {usr: app}}")
    type_line("config -q", 1)
