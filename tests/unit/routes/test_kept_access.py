"""No deployment and no rollback opens a route or a port, or ends a backup, by leaving it out."""

import contextlib
import re

import pytest

from swarmd.api.message import Request
from swarmd.api.writes._deployments import read_origin
from swarmd.model.routing.routes import ALLOW, AUTH, BYPASS_PORTS, FORWARD_AUTH, ROUTE
from swarmd.model.settings import BACKUP, FOLLOW_IMAGE, PUBLISH_ON, STICKY
from swarmd.stacks.kept_protection import Origin
from tests.sim.commands import docker
from tests.unit.routes.helpers.swarm import do, routes
from tests.unit.routes.helpers.traefik import labels as traefik_labels
from tests.unit.stacks.simulated import simulated

OFFICE = "192.0.2.7"
OPEN = {ROUTE: "a.test:80"}
GUARDED = OPEN | {ALLOW: OFFICE}
GUARDS = {ALLOW: OFFICE, AUTH: "users", FORWARD_AUTH: "auth:9091/verify"}
CLIENTS = ("docker", "stack deploy", "up")
UPDATE = "service update -d --no-resolve-image"

slow = pytest.mark.slow


@pytest.fixture
def shop(tmp_path):
    with simulated(1, tmp_path) as made:
        yield made


def service(labels: dict[str, str], *ports: str, **keys) -> dict:
    return {"deploy": {"labels": labels}, "ports": list(ports), **keys}


def deploy(shop, client: str, **services: dict):
    shop.wait(11)  # or the docker command's changes would join the last revision
    files = shop.write(services)
    if client == "stack deploy":
        return shop(f"stack deploy -d {files}")
    if client == "up":
        return shop(f"up -d --pull never --remove-orphans -p shop -f {shop.folder}/shop.yml")
    (shop.folder / "shop.yml").replace(shop.folder / "compose.yaml")
    with contextlib.chdir(shop.folder):
        return docker.deploy("shop")


def read_labels(shop, name: str = "web") -> dict[str, str]:
    return dict(shop.specs()[f"shop_{name}"].labels)


def read_values(text: str) -> dict[str, str]:
    """The labels that a message says to write."""
    return dict(re.findall(r'`(\S+): "(\S+)"`', text))


@pytest.mark.parametrize(
    ("query", "agent", "origin"),
    [
        ({}, "Docker-Client/28.5.1 (linux)", Origin.UNKNOWN),
        ({"registryAuthFrom": "spec"}, "Docker-Client/28.5.1 (linux)", Origin.EDIT),
        ({"registryAuthFrom": "spec"}, "", Origin.EDIT),
        ({"registryAuthFrom": "spec"}, "OpenAPI-Generator/1.0.0", Origin.UNKNOWN),
        ({"keepSettings": "0"}, "curl/8", Origin.EDIT),
        ({"keepSettings": "1"}, "", Origin.FILES),
    ],
)
def test_only_a_known_edit_removes_by_omission(query, agent, origin):
    request = Request(
        method="POST",
        target="",
        params={},
        version=(1, 44),
        query=query,
        headers={"user-agent": agent},
        body=b"",
        principal="ada",
        origin="unix",
    )
    assert read_origin(request) is origin


@slow
@pytest.mark.parametrize("client", CLIENTS)
def test_guards_and_addresses_stay_until_the_named_values_open_them(shop, client):
    closed = OPEN | GUARDS | {PUBLISH_ON: "127.0.0.1:6379"}
    assert deploy(shop, client, web=service(closed, "6379:6379")).code == 0
    shop.wait(10)
    tasks = {task.id for task in shop.view.tasks()}
    result = deploy(shop, client, web=service(OPEN, "6379:6379"))
    assert result.code == 0, result
    assert closed.items() <= read_labels(shop).items()
    shop.wait(10)
    assert {task.id for task in shop.view.tasks()} == tasks

    opened = service(OPEN | read_values(result.err), "6379:6379")
    result = deploy(shop, client, web=opened)
    assert (result.err.count("no longer guarded"), "is now open" in result.err) == (3, True), result
    assert read_labels(shop).keys() & closed.keys() == {ROUTE, ALLOW}
    shop.wait(5)
    route = routes(shop)["a.test"]
    assert (route.is_closed, route.users, route.forward_auth) == (False, (), None)
    assert "guarded" not in deploy(shop, client, web=opened).err


@slow
@pytest.mark.parametrize("name", ["web", "renamed"])
def test_the_address_for_all_opens_a_port_in_a_file(shop, name):
    deploy(shop, "up", web=service({}, "127.0.0.1:6379:80"))
    assert deploy(shop, "up", **{name: service({}, "0.0.0.0:6379:80")}).code == 0
    assert PUBLISH_ON not in read_labels(shop, name)


@slow
@pytest.mark.parametrize("client", CLIENTS)
def test_they_outlast_a_rename_a_removal_and_a_time_without_a_route(shop, client):
    deploy(shop, "stack deploy", web=service(OPEN, "127.0.0.1:6379:6379"))
    do(shop, f"{UPDATE} --route-allow {OFFICE} shop_web")
    closed = GUARDED | {PUBLISH_ON: "127.0.0.1:6379"}
    plain = service(OPEN, "6379:6379")
    assert "stay guarded" in deploy(shop, client, app=plain).err
    assert closed.items() <= read_labels(shop, "app").items()
    do(shop, "stack rm shop")
    deploy(shop, client, app=plain)
    assert closed.items() <= read_labels(shop, "app").items()
    deploy(shop, client, app=service({}, "6379:6379"))
    deploy(shop, client, app=plain)
    assert closed.items() <= read_labels(shop, "app").items()


@slow
def test_a_guard_follows_its_route_only_to_a_service_without_other_routes(shop):
    public = service({ROUTE: "b.test:80"})
    beside = service({ROUTE: "a.test/hook:80"})
    deploy(shop, "docker", admin=service(GUARDED), web=public)
    deploy(shop, "docker", admin=service(GUARDED), web=public, hook=beside)
    assert ALLOW not in read_labels(shop, "hook")
    both = {ROUTE: "a.test:80,b.test:80"}
    refusal = deploy(shop, "docker", web=service(both))
    assert (refusal.code, "but not its guard" in refusal.err) == (1, True), refusal
    assert deploy(shop, "docker", web=service(both | read_values(refusal.err))).code == 0


@slow
def test_a_refusal_does_not_print_the_address_of_a_forward_auth(shop):
    admin = service(OPEN | {FORWARD_AUTH: "auth:9091/verify?key=hush"})
    deploy(shop, "docker", admin=admin, web=service({ROUTE: "b.test:80"}))
    refusal = deploy(shop, "docker", web=service({ROUTE: "a.test:80,b.test:80"})).err
    assert (f"copy {FORWARD_AUTH} of shop_admin" in refusal, "hush" in refusal) == (True, False)


@slow
@pytest.mark.parametrize("label", GUARDS)
def test_an_empty_guard_is_refused(shop, label):
    for client in CLIENTS:
        result = deploy(shop, client, web=service(OPEN | {label: ""}))
        assert (result.code, f"{label} is empty" in result.err) == (1, True), result
    deploy(shop, "docker", web=service(OPEN | GUARDS))
    assert "is empty" in shop(f"{UPDATE} --label-add {label}= shop_web").err


@slow
def test_service_update_removes_a_guard_for_good(shop):
    deploy(shop, "docker", web=service(OPEN | GUARDS))
    removals = f"--label-rm {ALLOW} --route-auth none --route-forward-auth none"
    assert shop(f"{UPDATE} {removals} shop_web").err.count("no longer guarded") == 3
    deploy(shop, "docker", app=service(OPEN))
    assert not read_labels(shop, "app").keys() & GUARDS.keys()


@slow
def test_a_secret_that_is_called_none_still_guards(shop):
    (shop.folder / "users").write_text("ann:x")
    do(shop, f"secret create none {shop.folder}/users")
    deploy(shop, "docker", web=service(OPEN | {AUTH: "none"}))
    assert read_labels(shop)[AUTH] == "none"


@slow
@pytest.mark.parametrize("before", [OPEN, OPEN | {ALLOW: "0.0.0.0/0"}])
@pytest.mark.parametrize("command", ["service rollback -d shop_web", "stack rollback -d shop"])
def test_a_rollback_keeps_a_guard_and_brings_back_no_way_round_it(shop, before, command):
    deploy(shop, "stack deploy", web=service(before, "8080:80"))
    deploy(shop, "stack deploy", web=service(GUARDED, image="busybox:2"))
    result = shop(command)
    assert (result.code, "stay guarded" in result.err) == (0, True), result
    assert "busybox:2" not in shop.specs()["shop_web"].image
    assert (GUARDED | {PUBLISH_ON: "127.0.0.1:8080"}).items() <= read_labels(shop).items()


@slow
def test_a_rollback_keeps_the_secret_of_a_guard_that_it_keeps(shop):
    deploy(shop, "stack deploy", web=service(OPEN))
    shop.wait(11)
    web = service(OPEN | {AUTH: "users"}, secrets=["users", "other"])
    shop.deploy({"web": web}, users=f"ann:$2y$05${'a' * 53}", other="unused")
    assert "secret shop_users is in use by the routes" in shop("stack rollback -d shop").err
    assert [secret.spec.name for secret in shop.view.secrets().values()] == ["shop_users"]
    shop.wait(10)
    route = routes(shop)["a.test"]
    assert (route.is_closed, len(route.users)) == (False, 1)


@slow
def test_a_rollback_that_removes_the_auth_service_warns_of_the_closed_routes(shop):
    deploy(shop, "stack deploy", web=service(OPEN))
    web = service(OPEN | {FORWARD_AUTH: GUARDS[FORWARD_AUTH]})
    deploy(shop, "stack deploy", web=web, auth=service({ROUTE: "auth.test:9091"}))
    assert "shop_web has closed routes" in shop("stack rollback -d shop").err


@slow
def test_the_rollback_of_a_rename_keeps_a_later_guard(shop):
    deploy(shop, "stack deploy", web=service(OPEN))
    deploy(shop, "stack deploy", app=service(GUARDED))
    do(shop, "stack rollback -d shop")
    assert read_labels(shop)[ALLOW] == OFFICE


@slow
@pytest.mark.parametrize("before", [traefik_labels(), OPEN])
def test_a_rollback_keeps_a_middleware(shop, before):
    do(shop, "swarm update --traefik-labels")
    guarded = traefik_labels("r.middlewares=m", f"m.ipAllowList.sourceRange={OFFICE}")
    deploy(shop, "docker", web=service(before))
    deploy(shop, "docker", web=service(guarded))
    assert "would lose a guard" in deploy(shop, "docker", web=service(before)).err
    assert "would lose a guard" in deploy(shop, "stack deploy", app=service(before)).err
    do(shop, "service rollback -d shop_web")
    assert routes(shop)["a.test"].allowed


@slow
def test_a_port_that_was_accepted_by_hand_stays_accepted(shop):
    deploy(shop, "docker", web=service(OPEN, "8080:80"))
    do(shop, f"{UPDATE} --route-allow {OFFICE} --route-bypass-ports 8080 shop_web")
    assert deploy(shop, "docker", web=service(OPEN, "8080:80")).code == 0
    assert {ALLOW, BYPASS_PORTS} <= read_labels(shop).keys()


@slow
def test_what_an_earlier_version_has_accepted_goes_on_running(shop, monkeypatch):
    web = service(GUARDED | {AUTH: ""}, "8080:80")
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr("swarmd.api.docker.services.check_sent_guards", lambda *_: None)
        deploy(shop, "docker", web=web)
    before = shop.specs()
    result = deploy(shop, "docker", web=web)
    assert (result.code, "without the guards" in result.err) == (0, True), result
    assert shop.specs() == before
    assert "without the guards" in shop("status").out
    do(shop, "service scale -d shop_web=2", "service rollback -d shop_web")
    assert shop.specs() == before


@slow
def test_a_backup_that_was_set_by_hand_outlasts_the_docker_command(shop):
    def deploy_database(name: str, labels: dict[str, str]) -> list[str]:
        shop.wait(11)
        mount = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
        template = {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}
        labels = labels | {"com.docker.stack.namespace": "shop"}
        return docker.send({"Name": f"shop_{name}", "Labels": labels, "TaskTemplate": template})

    deploy_database("db", {})
    shop.wait(11)
    do(shop, f"{UPDATE} --sticky --backup @daily --follow-image @daily shop_db")
    assert f"keeps {BACKUP}" in " ".join(deploy_database("db", {}))
    assert read_labels(shop, "db").keys() & {BACKUP, STICKY, FOLLOW_IMAGE} == {BACKUP, STICKY}
    do(shop, "stack rollback -d shop 1")
    assert read_labels(shop, "db")[BACKUP] == "@daily"
    shop.wait(11)
    (node_id,) = {task.node_id for task in shop.view.tasks()}

    do(shop, "service rm shop_db")
    deploy_database("pg", {})
    assert read_labels(shop, "pg")[BACKUP] == "@daily"
    shop.wait(20)
    assert {task.node_id for task in shop.view.tasks() if task.is_running} == {node_id}
    assert "no longer backed up" in " ".join(deploy_database("pg", {BACKUP: ""}))


@slow
@pytest.mark.parametrize("client", ["stack deploy", "up"])
def test_a_route_and_a_port_stay_closed_when_they_pass_to_another_service(shop, client):
    deploy(shop, client, a=service(GUARDED, "127.0.0.1:6379:6379"), b=service({}))
    assert deploy(shop, client, a=service({}), b=service(OPEN, "6379:6379")).code == 0
    assert (GUARDED | {PUBLISH_ON: "127.0.0.1:6379"}).items() <= read_labels(shop, "b").items()
