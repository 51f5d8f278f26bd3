"""Stacks: files and variables in, calls in the right order, Docker's messages."""

import json
from pathlib import Path

import pytest

from tests.unit.cli.canned import Answer
from tests.unit.cli.commands.stack.helpers.deploy import INFO
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node, service, task

FILE = """\
version: "3.9"
services:
  web:
    image: ${IMAGE:-nginx}
    build: .
    deploy: {replicas: 1}
"""


@pytest.fixture
def compose_file(tmp_path: Path) -> str:
    path = tmp_path / "compose.yml"
    path.write_text(FILE)
    return str(path)


def deployable(cli: Cli) -> None:
    cli.answers(
        {
            "GET /info": INFO,
            "GET /services": [],
            "GET /networks": [],
            "POST /networks/create": Answer({"Id": "n"}, 201),
            "POST /services/create": Answer({"ID": service()["ID"]}, 201),
        }
    )


def test_a_stack_is_deployed_networks_first(cli: Cli, compose_file: str) -> None:
    deployable(cli)
    ran = cli("stack", "deploy", "-c", compose_file, "--resolve-image", "never", "shop")
    assert ran.code == 0
    assert ran.out == "Creating network shop_default\nCreating service shop_web\n"
    assert "service web: build (unsupported)" in ran.err
    assert "Since --detach=false was not specified" in ran.err
    posted = cli.canned.bodies("POST /services/create")[0]
    assert posted["TaskTemplate"]["ContainerSpec"]["Image"] == "nginx:latest"
    assert posted["Labels"]["com.docker.stack.image"] == "nginx"


def test_each_warning_names_its_service_once(cli: Cli, compose_file: str) -> None:
    deployable(cli)
    answer = {"ID": service()["ID"], "Warnings": ["mind the gap", "shop_web is odd"]}
    cli.answers({"POST /services/create": Answer(answer, 201)})
    ran = cli("stack", "deploy", "-c", compose_file, "--resolve-image", "never", "shop")
    assert "\nservice shop_web: mind the gap\nshop_web is odd\n" in ran.err


def test_ctrl_c_between_two_writes_says_that_a_part_was_sent(
    cli: Cli, compose_file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(_spec: object) -> None:
        raise KeyboardInterrupt

    deployable(cli)
    monkeypatch.setattr("swarmd.deploy.steps.tagged", interrupt)
    ran = cli("stack", "deploy", "-c", compose_file, "--resolve-image", "never", "shop")
    assert (ran.code, "Only a part of stack shop was sent" in ran.err) == (130, True)


def test_a_deployment_is_waited_for_when_asked_to(cli: Cli, compose_file: str) -> None:
    deployable(cli)
    cli.answers(
        {
            f"GET /services/{service()['ID']}": service(replicas=1),
            "GET /tasks": [task(1)],
            "GET /nodes": [node()],
        }
    )
    args = ("--resolve-image", "never", "-d=false")
    ran = cli("stack", "up", "-c", compose_file, *args, "shop")
    assert "Since --detach" not in ran.err
    assert ran.out.endswith(f"verify: Service {service()['ID']} converged\n")


def test_a_deployment_does_not_wait_for_a_scheduled_job(cli: Cli, compose_file: str) -> None:
    deployable(cli)
    job = service()
    job["Spec"]["Labels"] = {"swarmd.schedule": "@yearly"}
    cli.answers({f"GET /services/{job['ID']}": job})
    args = ("--resolve-image", "never", "-d=false")
    assert cli("stack", "up", "-c", compose_file, *args, "shop").code == 0
    assert not cli.canned.queries("GET /tasks")


def test_a_rolled_back_deployment_reports_the_service_by_name(cli: Cli, compose_file: str) -> None:
    deployable(cli)
    status = {"State": "rollback_completed", "Message": "rollback completed"}
    there = service("shop_web", replicas=1, UpdateStatus=status)
    answers = {"GET /tasks": [task(1)], "GET /nodes": [node()]}
    cli.answers({f"GET /services/{service()['ID']}": there, **answers})
    args = ("--resolve-image", "never", "-d=false")
    ran = cli("stack", "up", "-c", compose_file, *args, "shop")
    assert ran.code == 1
    assert ran.err.endswith("To see why: swarmd service ps shop_web\n")


def test_a_second_deployment_updates_and_prunes(cli: Cli, compose_file: str) -> None:
    def existing(name: str) -> dict[str, object]:
        found = service(f"shop_{name}")
        found["Spec"]["Labels"] = {
            "com.docker.stack.namespace": "shop",
            "com.docker.stack.image": "nginx",
        }
        return found

    deployable(cli)
    web = existing("web")
    old = existing("old")
    cli.answers(
        {
            "GET /services": [web, old],
            f"POST /services/{web['ID']}/update": {},
            f"DELETE /services/{old['ID']}": {},
        }
    )
    args = ("--prune", "--resolve-image", "changed", "-d")
    ran = cli("stack", "deploy", "-c", compose_file, *args, "shop")
    assert ran.out == (
        "Removing service shop_old\nCreating network shop_default\n"
        f"Updating service shop_web (id: {web['ID']})\n"
    )
    posted = cli.canned.bodies(f"POST /services/{web['ID']}/update")[0]
    image = posted["TaskTemplate"]["ContainerSpec"]["Image"]
    assert image == "nginx:1@sha256:" + "a" * 64  # unchanged in the file: its digest stays


def test_a_service_that_was_rolled_back_meanwhile_is_read_and_updated_again(
    cli: Cli, compose_file: str
) -> None:
    deployable(cli)
    web = service("shop_web")
    late = Answer({"message": "update out of sequence"}, 500)
    web["Spec"]["Labels"] = {"com.docker.stack.namespace": "shop"}
    update = f"POST /services/{web['ID']}/update"
    versions = [Answer([{**web, "Version": {"Index": index}}]) for index in (7, 9)]
    cli.answers({"GET /services": versions, update: [late, Answer({})]})
    deploy = ("stack", "deploy", "-d", "-c", compose_file, "--resolve-image", "never", "shop")
    assert cli(*deploy).code == 0
    assert [query["version"] for query in cli.canned.queries(update)] == ["7", "9"]
    cli.answers({update: late})
    assert cli(*deploy).err.endswith("update out of sequence\n")


def test_a_call_that_fails_says_what_it_was_for_and_where_that_is_declared(
    cli: Cli, compose_file: str
) -> None:
    deployable(cli)
    cli.answers({"POST /services/create": Answer({"message": "no"}, 500)})
    ran = cli("stack", "deploy", "-d", "-c", compose_file, "--resolve-image", "never", "shop")
    assert ran.code == 1
    said = "failed to create service shop_web: Error response from daemon: no\n"
    assert ran.err.endswith(f"\n{compose_file}:3: {said}")
    cli.answers({"POST /networks/create": Answer({"message": "no"}, 500)})
    ran = cli("stack", "deploy", "-d", "-c", compose_file, "--resolve-image", "never", "shop")
    said = "failed to create network shop_default: Error response from daemon: no\n"
    assert ran.err.endswith(f"\n{compose_file}:1: {said}")


def test_a_node_that_cannot_deploy_says_why(cli: Cli, compose_file: str) -> None:
    """A worker is not told to join the swarm that it is in."""
    refusal = Answer({"message": "Worker nodes can't be used to modify cluster state."}, 503)
    cli.answers({"GET /info": {"Swarm": {"ControlAvailable": False}}, "GET /swarm": refusal})
    ran = cli("stack", "deploy", "-d", "-c", compose_file, "shop")
    assert ran.code == 1
    assert ran.err.endswith("Worker nodes can't be used to modify cluster state.\n")


def test_a_file_that_is_wrong_or_missing_is_refused_before_any_call(
    cli: Cli, tmp_path: Path
) -> None:
    wrong = tmp_path / "wrong.yml"
    wrong.write_text("services:\n  web:\n    imag: x\n")
    ran = cli("stack", "deploy", "-c", str(wrong), "shop")
    assert ran.code == 1
    assert ran.err.startswith(f"{wrong}:3: ")
    missing = cli("stack", "deploy", "-c", "/nope.yml", "shop")
    assert missing.err == "open /nope.yml: no such file or directory\n"
    assert not cli.canned.asked


def test_config_prints_the_merged_files(cli: Cli, compose_file: str, tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("IMAGE=busybox\n")
    over = tmp_path / "over.yml"
    over.write_text('version: "3.9"\nservices: {web: {hostname: h}}\n')
    out = cli("stack", "config", "-c", compose_file, "-c", str(over)).out
    assert "image: busybox\n" in out
    assert "hostname: h\n" in out
    raw = cli("stack", "config", "--skip-interpolation", "-c", f"{compose_file},{over}").out
    assert "image: ${IMAGE:-nginx}\n" in raw


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be"])
def test_files_are_read_as_windows_saves_them(cli: Cli, tmp_path: Path, encoding: str) -> None:
    mark = "\ufeff" if encoding == "utf-16-be" else ""
    file = tmp_path / "compose.yml"
    variables = tmp_path / "web.env"
    text = "services:\r\n  web:\r\n    image: ${IMAGE}\r\n    env_file: web.env\r\n"
    file.write_bytes((mark + text).encode(encoding))
    variables.write_bytes("GREETING=grüße\r\n".encode("utf-8-sig"))
    (tmp_path / ".env").write_bytes("IMAGE=busybox\r\n".encode("utf-8-sig"))
    ran = cli("stack", "config", "-c", str(file))
    assert "image: busybox\n" in ran.out
    assert "GREETING: grüße\n" in ran.out
    assert not ran.err


@pytest.mark.parametrize(
    ("name", "encoding"),
    [("compose.yml", "utf-16-le"), ("web.env", "utf-16"), ("web.env", "utf-16-le")],
)
def test_a_file_that_cannot_be_decoded_is_named(
    cli: Cli, tmp_path: Path, name: str, encoding: str
) -> None:
    texts = {"compose.yml": "services: {web: {image: a, env_file: web.env}}\n", "web.env": "A=1\n"}
    for key, text in texts.items():
        (tmp_path / key).write_text(text, encoding if key == name else "utf-8")
    ran = cli("stack", "config", "-c", str(tmp_path / "compose.yml"))
    assert ran.code == 1
    assert str(tmp_path / name) in ran.err
    assert "save the file as UTF-8" in ran.err


def test_a_text_in_a_code_page_is_refused_with_its_line_and_what_to_do(
    cli: Cli, tmp_path: Path
) -> None:
    file = tmp_path / "compose.yml"
    file.write_bytes("services:\n  web: {image: busybox, hostname: zürich}\n".encode("cp1252"))
    ran = cli("stack", "config", "-c", str(file))
    (line,) = ran.err.splitlines()
    assert line.startswith(f"{file}:2: ")
    assert "0xfc" in line
    assert "save the file as UTF-8" in line


def test_variables_of_the_process_come_before_those_of_the_env_file(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("A", "1")
    (tmp_path / ".env").write_text("A=2\nB=${A}3\n")
    file = tmp_path / "compose.yml"
    file.write_text("services: {web: {image: busybox, hostname: $A-$B}}\n")
    assert "hostname: 1-13\n" in cli("stack", "config", "-c", str(file)).out


def test_a_broken_env_file_fails_only_when_it_is_needed(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / ".env").write_bytes("CITY=Zürich\n".encode("latin-1"))
    file = tmp_path / "compose.yml"
    file.write_text("services: {web: {image: busybox}}\n")
    assert "image: busybox\n" in cli("stack", "config", "-c", str(file)).out
    file.write_text("services: {web: {image: busybox, hostname: $CITY}}\n")
    assert cli("stack", "config", "-c", str(file)).err.startswith(
        f"{tmp_path}/.env:1: the byte 0xfc"
    )


def test_stacks_are_counted_by_their_services_labels(cli: Cli) -> None:
    def of(stack: str) -> dict[str, object]:
        found = service()
        found["Spec"]["Labels"] = {"com.docker.stack.namespace": stack}
        return found

    cli.answers({"GET /services": [of("s10"), of("s9"), of("s9")]})
    assert cli("stack", "ls").out == "NAME      SERVICES\ns9        2\ns10       1\n"


def test_a_stack_without_services_or_tasks_is_said_to_be_empty(cli: Cli) -> None:
    cli.answers(
        {f"GET /{kind}": [] for kind in ("services", "tasks", "secrets", "configs", "networks")}
    )
    services = cli("stack", "services", "shop")
    assert (services.code, services.err) == (0, "Nothing found in stack: shop\n")
    tasks = cli("stack", "ps", "shop")
    assert (tasks.code, tasks.err) == (1, "nothing found in stack: shop\n")
    removed = cli("stack", "rm", "shop")
    assert (removed.code, removed.err) == (0, "Nothing found in stack: shop\n")


def test_a_stack_is_removed_services_first_and_what_is_gone_already_is_no_failure(cli: Cli) -> None:
    gone = Answer({"message": "network n not found"}, 404)
    in_use = Answer({"message": "in use"}, 400)
    cli.answers(
        {
            "GET /services": [service("shop_web"), service("shop_db")],
            "GET /secrets": [],
            "GET /configs": [{"ID": "c", "Spec": {"Name": "shop_c"}}],
            "GET /networks": [{"Id": "n", "Name": "shop_default"}],
            f"DELETE /services/{service('shop_web')['ID']}": {},
            f"DELETE /services/{service('shop_db')['ID']}": {},
            "DELETE /configs/c": in_use,
            "DELETE /networks/n": gone,
        }
    )
    ran = cli("stack", "rm", "shop")
    assert ran.code == 1
    assert ran.out == (
        "Removing service shop_db\nRemoving service shop_web\nRemoving config shop_c\n"
        "Removing network shop_default\n"
    )
    assert ran.err == (
        "Failed to remove config c: Error response from daemon: in use\n"
        "failed to remove some resources from stack: shop\n"
    )
    asked = json.loads(cli.canned.queries("GET /services")[0]["filters"])
    assert asked == {"label": ["com.docker.stack.namespace=shop"]}


@pytest.mark.parametrize("has_lost_node", [False, True])
def test_a_removal_is_waited_for_when_asked_to(cli: Cli, has_lost_node: bool) -> None:
    lost = [task(2, desired="remove", NodeID=node(2)["ID"])] * has_lost_node
    cli.answers(
        {
            "GET /services": [service()],
            "GET /secrets": [],
            "GET /configs": [],
            "GET /networks": [],
            f"DELETE /services/{service()['ID']}": {},
            "GET /nodes": [node(), node(2, Status={"State": "down"})],
            "GET /tasks": [
                Answer([task(1), *lost]),
                Answer([task(1, "shutdown", "remove"), *lost]),
                Answer({"message": "asked too often"}, 500),
            ],
        }
    )
    ran = cli("stack", "rm", "--detach=false", "shop")
    assert (ran.code, "Node host2 is down" in ran.err) == (0, has_lost_node)
    assert len(cli.canned.queries("GET /tasks")) == 2


def test_a_file_is_checked_without_a_swarm(cli: Cli, compose_file: str) -> None:
    ran = cli("stack", "check", compose_file)
    assert ran.code == 0
    assert "taken     image, deploy\n" in ran.out
    assert "left out  build: images are built only" in ran.out
    assert not cli.canned.asked
    Path(compose_file).write_text("services: {web: {image: nginx, ports: [x]}}")
    ran = cli("stack", "check", compose_file)
    assert (ran.code, ran.out) == (1, "")
    assert "service web: ports.0: invalid containerPort: x" in ran.err


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_volume_that_a_task_can_leave_is_warned_of_among_several_nodes(
    cli: Cli, tmp_path: Path, nodes: int
) -> None:
    path = tmp_path / "compose.yml"
    path.write_text(
        "services: {db: {image: x, volumes: ['data:/d'], deploy: {replicas: 2}}}\nvolumes: {data: }"
    )
    deployable(cli)
    cli.answers({"GET /info": {"Swarm": INFO["Swarm"] | {"Nodes": nodes}}})
    ran = cli("stack", "deploy", "-c", str(path), "--resolve-image", "never", "shop")
    assert (ran.code, "a task that moves finds it empty" in ran.err) == (0, nodes > 1)
    assert "a task that moves finds it empty" in cli("stack", "check", str(path)).out


@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        ("volumes: ['one:data']", '"data" is no absolute path in the container'),
        ("volumes: [data]", '"data" is no absolute path in the container'),
        ("volumes: ['one:/d', '/srv://d/']", "two mounts are at /d"),
        ("volumes: ['one:/run/secrets/pw'], secrets: [pw]", "two mounts are at /run/secrets/pw"),
        ("volumes: ['one:/']", "a mount is at /"),
        (r"volumes: ['C:\conf:/c']", "a mount has a path of Windows"),
        ("working_dir: app", '"app" is no absolute path in the container'),
    ],
)
def test_a_path_with_which_no_task_starts_fails_the_check_and_is_deployed_with_a_warning(
    cli: Cli, tmp_path: Path, keys: str, problem: str
) -> None:
    path = tmp_path / "compose.yml"
    rest = "volumes: {one: }\nsecrets: {pw: {external: true}}"
    path.write_text(f"services: {{db: {{image: x, {keys}}}}}\n{rest}")
    checked = cli("stack", "check", str(path))
    assert (checked.code, problem in checked.err) == (1, True)
    deployable(cli)
    cli.answers({"GET /secrets": [{"ID": "p", "Spec": {"Name": "pw"}}]})
    ran = cli("stack", "deploy", "-c", str(path), "--resolve-image", "never", "shop")
    assert (ran.code, f"no task can start, because {problem}" in ran.err) == (0, True)
