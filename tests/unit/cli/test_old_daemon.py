"""A daemon before 0.6.0 gets only the commands that its upgrade needs."""

import pytest

from swarmd.client.http import Client
from swarmd.errors import PreconditionError
from swarmd.model.features import OLDEST_LEVEL, WAY_UP
from swarmd.model.settings import PUBLISH_ON
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node

PING = "GET /_ping"
ENGINE = {"Name": "Engine", "Version": "28.5.2"}
VERSION = {"ApiVersion": "1.51", "Components": [ENGINE, {"Name": "swarmd", "Version": "0.2.0"}]}


@pytest.mark.parametrize("level", [0, OLDEST_LEVEL - 1])
@pytest.mark.parametrize("command", ["status", "route ls", "service rm web", "user rm bob"])
def test_a_command_is_refused_with_the_way_up(cli: Cli, command: str, level: int) -> None:
    info = {"Swarm": {"ControlAvailable": True, "LocalNodeState": "active"}}
    cli.answers({PING: Answer(level=level), "GET /version": VERSION, "GET /info": info})
    ran = cli(*command.split())
    assert (ran.code, WAY_UP in ran.err) == (1, True), ran
    assert all(asked.line.startswith("GET ") for asked in cli.canned.asked)
    assert not any("/swarmd/" in asked.line for asked in cli.canned.asked)


def test_the_way_up_is_open(cli: Cli) -> None:
    cli.answers({PING: Answer(level=OLDEST_LEVEL - 1), "GET /version": VERSION})
    cli.answers({"GET /nodes": [node()], "GET /info": {"Swarm": {}}})
    cli.answers({"GET /swarmd/versions": {"Nodes": {}}, "POST /swarmd/backup": Answer(b"state")})
    assert cli("version").code == cli("node", "ls", "--versions").code == 0
    assert Client(cli.canned.host).call("POST", "/swarmd/backup").read() == b"state"
    assert not cli.canned.queries(PING)


def test_a_daemon_of_0_6_is_asked_once(cli: Cli) -> None:
    cli.answers({PING: Answer(level=OLDEST_LEVEL), "DELETE /swarmd/users/bob": {}})
    assert cli("user", "rm", "bob").code == cli("user", "rm", "bob").code == 0
    assert len(cli.canned.queries(PING)) == 1


def test_docker_gets_all_but_the_labels_that_it_would_ignore(cli: Cli) -> None:
    create = "POST /services/create"
    cli.answers({PING: Answer(), "GET /version": {"Components": [ENGINE]}, create: {}})
    client = Client(cli.canned.host)
    client.post("/services/create", {"Labels": {}})
    with pytest.raises(PreconditionError, match="is Docker's, which cannot limit a port"):
        client.post("/services/create", {"Labels": {PUBLISH_ON: "127.0.0.1"}})
    assert cli.canned.bodies(create) == [{"Labels": {}}]
