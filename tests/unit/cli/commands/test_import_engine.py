"""`swarmd import --swarm` talks to Docker, not to swarmd."""

from pathlib import Path

import pytest
import yaml

from swarmd.cli.commands import importing
from swarmd.cli.main import run
from tests.unit.cli.canned import Answer, serving
from tests.unit.cli.conftest import Cli
from tests.unit.importing.helpers.swarm import SWARM


def test_an_engine_that_does_not_answer_is_called_docker(cli: Cli, tmp_path: Path) -> None:
    ran = cli("import", "--swarm", "--engine", f"unix://{tmp_path}/absent.sock", "-o", "-")
    assert ran.code == 1
    assert "Is the Docker daemon running?" in ran.err


def test_a_swarm_is_imported_while_no_swarmd_runs(cli: Cli, tmp_path: Path) -> None:
    cli.answers({f"GET /{kind}": found for kind, found in SWARM.items()})
    absent = f"unix://{tmp_path}/absent.sock"
    file = tmp_path / "stack.yml"
    assert (
        run(["-H", absent, "import", "--swarm", "--engine", cli.canned.host, "-o", str(file)]) == 0
    )
    assert yaml.safe_load(file.read_text())["services"]["db"]["image"] == "a"


@pytest.mark.parametrize("is_shown", [True, False])
def test_anonymous_volumes_are_read_from_the_engine(cli: Cli, *, is_shown: bool) -> None:
    cli.answers({f"GET /{kind}": found for kind, found in SWARM.items()})
    mount = {"Type": "volume", "Name": "f00d", "Destination": "/data", "RW": True}
    containers = [{**SWARM["containers"][0], "Mounts": [mount]}]
    refusal = Answer({"message": "forbidden"}, 403)
    cli.answers({"GET /containers/json": containers if is_shown else refusal})
    ran = cli("import", "--swarm", "--engine", cli.canned.host, "-o", "-")
    assert ({"name": "f00d"} in yaml.safe_load(ran.out)["volumes"].values()) == is_shown
    assert ("shows no container of db" in ran.out) != is_shown


@pytest.mark.parametrize(
    ("variable", "flag", "read", "told"),
    [
        ("", False, "local", "engine at {local}."),
        ("Engine", False, "other", "engine at {other}, which DOCKER_HOST names."),
        ("Engine", True, "local", ""),
        ("swarmd", False, "local", "engine at {local}, because DOCKER_HOST names swarmd."),
    ],
)
def test_docker_host_chooses_the_engine_unless_it_names_swarmd(
    cli: Cli,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    variable: str,
    flag: bool,
    read: str,
    told: str,
) -> None:
    answers = {f"GET /{kind}": Answer(found) for kind, found in SWARM.items()}
    cli.answers(answers)
    answers["GET /version"] = Answer({"Components": [{"Name": variable}]})
    (tmp_path / "other").mkdir()
    with serving(tmp_path / "other", answers) as other:
        servers = {"local": cli.canned, "other": other}
        monkeypatch.setattr(importing, "ENGINE_HOST", cli.canned.host)
        monkeypatch.setenv("DOCKER_HOST", variable and other.host)
        flags = ("--engine", cli.canned.host) if flag else ()
        ran = cli("import", "--swarm", *flags, "-o", str(tmp_path / "stack.yml"))
    assert ran.code == 0
    assert [name for name, one in servers.items() if one.queries("GET /services")] == [read]
    assert told.format(local=cli.canned.host, other=other.host) in ran.err


def test_docker_host_may_name_a_swarmd_that_does_not_run_yet(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.answers({f"GET /{kind}": found for kind, found in SWARM.items()})
    absent = f"unix://{tmp_path}/absent.sock"
    monkeypatch.setattr(importing, "ENGINE_HOST", cli.canned.host)
    monkeypatch.setenv("DOCKER_HOST", absent)
    command = ("import", "--swarm", "-o", str(tmp_path / "stack.yml"))
    assert f"cannot read a swarm at {absent}" in cli(*command).err
    monkeypatch.setattr(importing, "API_HOST", absent)
    assert cli(*command).code == 0


def test_a_docker_host_that_cannot_be_used_is_not_replaced_by_the_local_engine(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(importing, "ENGINE_HOST", cli.canned.host)
    monkeypatch.setenv("DOCKER_HOST", "ssh://manager")
    ran = cli("import", "--swarm", "-o", "-")
    assert (ran.code, cli.canned.asked) == (1, [])
    assert "cannot use DOCKER_HOST=ssh://manager" in ran.err
