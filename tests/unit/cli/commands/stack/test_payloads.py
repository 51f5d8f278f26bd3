"""Stacks with secrets and configs: made before the services, which get the ids of the newest."""

import base64
from pathlib import Path

import pytest

from tests.unit.cli.canned import Answer
from tests.unit.cli.commands.stack.helpers.deploy import INFO
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import payload, service

FILE = """\
services:
  web:
    image: nginx
    secrets: [pw, cert]
    configs:
      - source: site
        target: /etc/nginx/conf.d/default.conf
secrets:
  pw:
    file: pw.txt
  cert:
    external: true
configs:
  site:
    file: conf/site.conf
"""
DEPLOY = ("stack", "deploy", "-d", "--resolve-image", "never", "-c")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """What a user has, saved on Windows."""
    (tmp_path / "compose.yml").write_text(FILE)
    (tmp_path / "pw.txt").write_bytes(b"\xef\xbb\xbfhunter2\r\n")
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf" / "site.conf").write_bytes(b"listen 80;\r\n")
    return tmp_path


@pytest.fixture
def swarm(cli: Cli) -> Cli:
    """A swarm that has the external secret."""
    cli.answers(
        {
            "GET /info": INFO,
            "GET /services": [],
            "GET /networks": [],
            "GET /secrets": [
                Answer([payload("cert")]),
                Answer([payload("cert"), payload("shop_pw")]),
            ],
            "GET /configs": [Answer([]), Answer([payload("shop_site")])],
            "POST /networks/create": Answer({"Id": "n"}, 201),
            "POST /secrets/create": Answer({"ID": "s"}, 201),
            "POST /configs/create": Answer({"ID": "c"}, 201),
            "POST /services/create": Answer({"ID": "w"}, 201),
        }
    )
    return cli


def test_a_stack_brings_its_secrets_and_configs(swarm: Cli, folder: Path) -> None:
    ran = swarm(*DEPLOY, str(folder / "compose.yml"), "shop")
    assert (ran.code, ran.err) == (0, "")
    assert ran.out == (
        "Creating network shop_default\nCreating secret shop_pw\nCreating config shop_site\n"
        "Creating service shop_web\n"
    )
    (secret,) = swarm.canned.bodies("POST /secrets/create")
    assert base64.b64decode(secret["Data"]) == b"\xef\xbb\xbfhunter2\r\n"
    (posted,) = swarm.canned.bodies("POST /services/create")
    container = posted["TaskTemplate"]["ContainerSpec"]
    assert [(one["SecretName"], one["SecretID"]) for one in container["Secrets"]] == [
        ("cert", payload("cert")["ID"]),
        ("shop_pw", payload("shop_pw")["ID"]),
    ]
    assert container["Configs"][0]["ConfigID"] == payload("shop_site")["ID"]
    assert container["Configs"][0]["File"]["Name"] == "/etc/nginx/conf.d/default.conf"


def test_a_second_deployment_sends_the_data_again_and_follows_the_name(
    swarm: Cli, folder: Path
) -> None:
    """What changed gets a new id, with which the service's update brings the new data."""
    before = payload("shop_site")
    after = {**payload("shop_site"), "ID": "newer"}
    web = service("shop_web")
    web["Spec"]["Labels"] = {"com.docker.stack.namespace": "shop"}
    swarm.answers(
        {
            "GET /services": [web],
            "GET /secrets": [payload("cert"), payload("shop_pw")],
            "GET /configs": [Answer([before]), Answer([after])],
            f"POST /secrets/{payload('shop_pw')['ID']}/update": {},
            f"POST /configs/{before['ID']}/update": {},
            "GET /secrets/shop_pw": payload("shop_pw"),
            "GET /configs/shop_site": after,
            f"POST /services/{web['ID']}/update": {},
        }
    )
    ran = swarm(*DEPLOY, str(folder / "compose.yml"), "shop")
    assert (ran.code, ran.err) == (0, "")
    assert ran.out == (  # the secret's data is as it was
        "Creating network shop_default\nUpdating config shop_site\n"
        f"Updating service shop_web (id: {web['ID']})\n"
    )
    update = f"POST /configs/{before['ID']}/update"
    assert swarm.canned.queries(update) == [{"version": "12"}]
    assert swarm.canned.bodies(update)[0]["Name"] == "shop_site"
    (posted,) = swarm.canned.bodies(f"POST /services/{web['ID']}/update")
    assert posted["TaskTemplate"]["ContainerSpec"]["Configs"][0]["ConfigID"] == "newer"


def test_a_file_that_is_missing_empty_or_too_large_is_told_before_any_call(
    cli: Cli, folder: Path
) -> None:
    file = folder / "pw.txt"

    def said() -> str:
        ran = cli(*DEPLOY, str(folder / "compose.yml"), "shop")
        assert (ran.code, ran.out, cli.canned.asked) == (1, "", [])
        return ran.err.removeprefix(
            f"{folder}/compose.yml:10: secrets.pw.file: error reading from "
        )

    file.write_bytes(bytes(512_000))
    problem = "secret data must be larger than 0 and less than 512000 bytes"
    assert said() == f"{file}: {problem}\n"
    file.write_bytes(b"")
    assert said() == f"{file}: data is empty\n"
    file.unlink()
    assert said() == f"{file}: open {file}: no such file or directory\n"
    file.mkdir()
    assert said() == f"{file}: open {file}: is a directory\n"


def test_an_external_secret_that_is_missing_is_told_before_anything_is_made(
    swarm: Cli, folder: Path
) -> None:
    swarm.answers({"GET /secrets": []})
    ran = swarm(*DEPLOY, str(folder / "compose.yml"), "shop")
    assert (ran.code, ran.out) == (1, "")
    assert ran.err.startswith(f'{folder}/compose.yml:11: secret "cert" is declared as external, ')
    assert not [asked for asked in swarm.canned.asked if asked.line.startswith("POST")]


def test_a_secret_that_is_refused_is_named_without_its_content(swarm: Cli, folder: Path) -> None:
    swarm.answers({"POST /secrets/create": Answer({"message": "no"}, 409)})
    ran = swarm(*DEPLOY, str(folder / "compose.yml"), "shop")
    said = "failed to create secret shop_pw: Error response from daemon: no\n"
    assert ran.err == f"{folder}/compose.yml:9: {said}"


def test_the_merged_file_names_the_files_and_reads_none(cli: Cli, folder: Path) -> None:
    (folder / "pw.txt").unlink()
    ran = cli("stack", "config", "-c", str(folder / "compose.yml"))
    assert ran.code == 0
    assert f"file: {folder}/pw.txt\n" in ran.out
    assert f"file: {folder}/conf/site.conf\n" in ran.out
