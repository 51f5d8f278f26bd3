"""Catalogues in folders and git repositories."""

import json
import shutil
import subprocess

import pytest

from swarmd.apps import catalogue
from swarmd.apps.install import Choices, installed_app, new_app
from swarmd.cli.main import run
from swarmd.errors import ProgramError


def write_template(folder, description=""):
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "meta.json").write_text(json.dumps({"description": description}))
    (folder / "template.toml").write_text(f"[variables]\ntitle = {json.dumps(description)}")
    (folder / "docker-compose.yml").write_text("services: {web: {image: app}}")


def commit(folder):
    for line in ("init -q", "add .", "-c user.name=a -c user.email=a@a.test commit -qm a"):
        subprocess.run(["git", "-C", folder, *line.split()], check=True)


def test_a_search_lists_matching_names_first(tmp_path):
    for name, description in {"books": "A Wiki", "mail": "", "wikijs": ""}.items():
        write_template(tmp_path / "blueprints" / name, description)
    assert [entry.name for entry in catalogue.search(str(tmp_path), ["wiki"])] == [
        "wikijs",
        "books",
    ]


@pytest.mark.parametrize("name", ["meta.json", "template.toml", "docker-compose.yml"])
def test_links_are_not_followed(tmp_path, name):
    for folder in ("mine", "all/bad", "all/good"):
        write_template(tmp_path / folder)
    (tmp_path / "all/blueprints").symlink_to(tmp_path)
    (tmp_path / "all/linked").symlink_to(tmp_path / "mine")
    (tmp_path / "all/bad" / name).unlink()
    (tmp_path / "all/bad" / name).symlink_to(tmp_path / "mine" / name)
    bad, good = catalogue.search(str(tmp_path / "all"), [])
    assert ("not as a link" in bad.problem, good.problem) == (True, "")


def test_a_repository_is_cached_and_an_app_keeps_its_commit(tmp_path):
    folder = tmp_path / "all"
    url = f"file://{tmp_path}/all"
    entries = []
    for description in ("old", "new"):
        write_template(folder / "wiki", description)
        commit(folder)
        entries.append(catalogue.find(url, "wiki", refresh=True))
    old, new = entries
    record = new_app(old, "wiki", Choices()).record
    assert installed_app(record, Choices(), url).record.commit == old.commit != new.commit
    shutil.rmtree(folder)
    assert catalogue.find(url, "wiki") == new
    with pytest.raises(ProgramError, match="cannot fetch"):
        catalogue.find(url, "wiki", refresh=True)


@pytest.mark.parametrize("verb", ["search", "show"])
def test_a_template_cannot_drive_the_terminal(tmp_path, capsys, verb):
    write_template(tmp_path / "wiki", "\x1b]0;title\a")
    assert run(["app", verb, "--catalogue", str(tmp_path), "wiki"]) == 0
    printed = capsys.readouterr().out
    assert ("\x1b" in printed, r"\x1b]0;title" in printed) == (False, True)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("wiki", "name a catalogue"),
        ("--catalogue . mail", "has no template mail"),
        ("--catalogue . wikki", "did you mean wiki?"),
        ("./mail", "has no folder with a template.toml"),
    ],
)
def test_what_is_missing_is_named(tmp_path, monkeypatch, capsys, line, message):
    write_template(tmp_path / "wiki")
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SWARMD_CATALOGUE", raising=False)
    assert run(["app", "show", *line.split()]) == 1
    assert message in capsys.readouterr().err
