"""What `swarmd up` sends of the user's logins, and what `swarmd down` leaves."""

import base64
import json
from pathlib import Path

import pytest

from swarmd.client.http import path
from swarmd.model.features import OLDEST_LEVEL
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node

HOMES = "POST /swarmd/stacks/shop/homes"
FILE = """
services:
  web: {image: r.test/web, secrets: [key, made], volumes: [data:/a, named:/b]}
secrets: {key: {external: true, name: shop_key}, made: {environment: HOME}}
networks: {shop_net: {external: true}}
volumes: {data: , named: {name: photos}}
"""


@pytest.fixture(autouse=True)
def project(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("HOME", str(tmp_path))
    Path("compose.yaml").write_text(FILE)
    empty = {f"GET /{kind}s": [] for kind in ("service", "secret", "config", "network", "task")}
    cli.answers({**empty, "GET /nodes": [node()]})
    cli.answers({"GET /swarmd/volumes": {"Volumes": [], "Missing": []}})
    cli.answers({"POST /swarmd/stacks/shop/pull": {"Nodes": []}})
    cli.answers({"GET /swarmd/versions": {"FeatureLevel": OLDEST_LEVEL, "Nodes": {}}})


def deleted(cli: Cli) -> list[str]:
    lines = (one.line for one in cli.canned.asked)
    return [line.rpartition("/")[2] for line in lines if line.startswith("DELETE")]


@pytest.mark.parametrize(
    ("status", "flags", "is_sent"),
    [
        (200, (), False),
        (403, (), True),
        (500, (), True),
        (200, ("--with-registry-auth",), True),
        (403, ("--with-registry-auth=false",), False),
        (403, ("--pull=never",), False),
    ],
)
def test_up_sends_a_login_only_for_an_image_that_needs_one(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, status: int, flags: tuple[str, ...], *, is_sent: bool
) -> None:
    login = {"auth": base64.b64encode(b"me:hidden").decode()}
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", json.dumps({"auths": {"r.test": login}}))
    Path("compose.yaml").write_text("services: {web: {image: r.test/web, network_mode: host}}")
    found = {"Descriptor": {"digest": "sha256:" + "a" * 64}, "message": "refused"}
    cli.answers(
        {f"GET {path('distribution', 'r.test/web:latest', 'json')}": Answer(found, status=status)}
    )
    cli.answers({"GET /info": {"Swarm": {"ControlAvailable": True}}})
    cli.answers({"GET /networks": [{"Id": "h", "Name": "host", "Scope": "swarm"}]})
    ran = cli("up", "--dry-run", *flags)
    assert ("your login for r.test is stored" in ran.out) == is_sent
    request = cli.canned.bodies("POST /swarmd/plan")[0]["Requests"][-1]
    assert (request["Path"], bool(request["Headers"])) == ("/services/create", is_sent)


@pytest.mark.parametrize(
    ("build", "words"),
    [
        ("./gone", "shop/gone is no folder"),
        (".", "shop/Dockerfile: name the file"),
        ("{dockerfile: Web.file}", "Web.file: name the file"),
    ],
)
def test_a_dry_run_refuses_a_build_without_its_sources(cli: Cli, build: str, words: str) -> None:
    Path("compose.yaml").write_text(f"services: {{web: {{build: {build}}}}}")
    ran = cli("up", "--dry-run")
    assert (ran.code, words in ran.err) == (1, True)


def test_a_folder_with_a_long_name_is_refused_with_the_way_out(cli: Cli) -> None:
    Path("compose.yaml").write_text(f"name: {'x' * 60}\nservices: {{web: {{image: a}}}}")
    assert "give the stack a shorter name" in cli("up").err


def test_down_leaves_what_is_external_though_it_has_the_stacks_label(cli: Cli) -> None:
    secrets = [{"ID": name, "Spec": {"Name": name}} for name in ("shop_key", "shop_made")]
    networks = [{"Id": name, "Name": name} for name in ("shop_net", "shop_default")]
    cli.answers({"GET /secrets": secrets, "GET /networks": networks})
    assert cli("down").code == 0
    assert deleted(cli) == ["shop_made", "shop_default"]


def test_down_removes_nothing_if_it_cannot_tell_what_is_external(cli: Cli) -> None:
    Path("compose.yaml").write_text("services: {web: {image: '${UNSET_IMAGE:?}'}}")
    ran = cli("down")
    assert (ran.code, "swarmd stack rm shop" in ran.err, cli.canned.asked) == (1, True, [])


@pytest.mark.parametrize(
    ("flags", "names"),
    [
        ("", "shop_data photos"),
        ("-p blog", "blog_data"),
        ("-p blog -f compose.yaml", "blog_data photos"),
    ],
)
def test_down_of_another_project_spares_the_named_volumes_of_this_folder(
    cli: Cli, flags: str, names: str
) -> None:
    all_names = ("shop_data", "blog_data", "photos")
    volumes = [{"Name": name, "NodeID": "n", "Hostname": "h"} for name in all_names]
    cli.answers({"GET /swarmd/volumes": {"Volumes": volumes, "Missing": []}})
    cli.answers({f"DELETE /swarmd/volumes/{name}": Answer(None, 204) for name in all_names})
    assert cli("down", "--volumes", *flags.split()).code == 0
    assert deleted(cli) == names.split()


def test_up_does_not_take_a_hidden_volume_for_missing(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = "services: {db: {image: a, volumes: [old:/d]}}\nvolumes: {old: {external: true}}"
    Path("compose.yaml").write_text(file)
    monkeypatch.setattr("swarmd.client.http.Client.is_limited", lambda _: True)
    cli.answers({"GET /swarmd/caller": {"Stacks": ["shop"], "Grants": []}})
    refusal = {"Obstacle": "missing external", "Volume": "old"}
    cli.answers({HOMES: {"Choices": [{"Refusal": refusal, "Volumes": {"old": []}}]}})
    assert "ask for the grant volume=old" in cli("up").err


@pytest.mark.parametrize(("host", "is_refused"), [("host1", True), ("host2", False)])
def test_up_refuses_a_folder_in_use_only_on_the_services_node(
    cli: Cli, host: str, *, is_refused: bool
) -> None:
    deploy = {"placement": {"constraints": [f"node.hostname=={host}"]}}
    service = {"image": "a", "volumes": ["/srv/db:/d"], "deploy": deploy}
    Path("compose.yaml").write_text(json.dumps({"services": {"db": service}}))
    writer = {"Name": "old", "Project": "", "IsRunning": True, "Command": "docker stop 1"}
    writers = {node()["ID"]: [{**writer, "Sources": ["/srv/db"], "AnonymousTargets": ["/logs"]}]}
    listed = {"Volumes": [], "Missing": [], "Writers": writers}
    cli.answers({"GET /nodes": [node(1), node(2)], "GET /swarmd/volumes": listed})
    cli.answers({HOMES: {"Choices": [{"NodeID": node(int(host[-1]))["ID"]}]}})
    text = (
        "container old on host1 writes to /srv/db. Its anonymous volume at /logs is not taken over"
    )
    assert (text in cli("up", "--dry-run").err) == is_refused


@pytest.mark.parametrize("is_anonymous", [True, False])
def test_up_starts_no_stopped_server_without_its_anonymous_volume(
    cli: Cli, *, is_anonymous: bool
) -> None:
    Path("compose.yaml").write_text("services: {db: {image: a}}")
    template = {"ContainerSpec": {"Image": "a"}}
    deployed = {"ID": "s", "Spec": {"Name": "shop_db", "Labels": {}, "TaskTemplate": template}}
    stopped = {"ID": "s", "Name": "shop_db", "Text": "completed in 9 s", "StoppedSlots": 1}
    volume = {"Name": "0f", "UsedBy": ["shop_db.1"], "IsAnonymous": is_anonymous}
    volume |= {"NodeID": node()["ID"], "State": "idle"}
    cli.answers({"GET /services": [deployed]})
    cli.answers({"GET /swarmd/stacks/shop/progress": {"Services": [stopped]}})
    cli.answers({"GET /swarmd/volumes": {"Volumes": [volume], "Missing": []}})
    ran = cli("up", "--dry-run")
    assert ("anonymous volume 0f" in ran.err) == is_anonymous
    assert ("started again: db" in ran.out) != is_anonymous


@pytest.mark.parametrize("command", ["down --volumes", "cp file shop_web.1:/"])
def test_a_token_learns_first_that_a_command_needs_an_administrator(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr("swarmd.client.http.Client.is_limited", lambda _: True)
    cli.answers({"GET /swarmd/volumes": {"Volumes": [{"Name": "shop_data"}], "Missing": []}})
    cli.answers({"GET /networks": [{"Id": "n", "Name": "shop_default"}]})
    assert "needs the role administer" in cli(*command.split()).err
    assert deleted(cli) == []
