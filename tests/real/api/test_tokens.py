"""The remote API from a host outside the swarm: swarmd by token, docker and docker-py by certificate.

Hosts 1 and 2 are managers, and clients ask host 2, which does not lead.  The tests are steps of one
story.
"""

import json
import os
import subprocess
import tarfile
import time
from collections.abc import Iterator

import docker
import pytest

from tests.real.api.helpers.tokens import People
from tests.real.shop_load import outside
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real

STACK = """
services:
  web:
    image: busybox
    command: [sh, -c, 'trap exit TERM; echo ready; sleep 3600 & wait']
    environment: {PASSWORD: shop-hidden}
    ports: ["8011:80"]
    secrets: [key]
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1s}}
volumes: {data: {}}
secrets: {key: {file: ./shop.yml}}
"""


@pytest.fixture(scope="module")
def people(formed: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[People]:
    made = People(formed, tmp_path_factory.mktemp("tokens"))
    made.root("swarm", "update", "--api-listen", ":2376")
    bank = ("--name=bank_db", "--label=com.docker.stack.namespace=bank", "--env=A=bank-hidden")
    made.root("service", "create", "--detach", "--no-resolve-image", *bank, *SLEEP)
    formed.settled("bank_db", 1)
    (made.folder / "shop.yml").write_text(STACK)
    yield made
    formed.empty()


@pytest.fixture(scope="module")
def ci(people: People) -> str:
    token = people.token("--role=deploy", "--stack=shop", "--ttl=90d", "ci")
    people.swarm.eventually("it listens", lambda: people.run("node", "ls", token=token)[0] == 0)
    return token


def test_a_token_deploys_once_it_has_the_grant_that_the_refusal_names(
    people: People, ci: str
) -> None:
    deploy = ("stack", "deploy", "--detach=false", "-c", str(people.folder / "shop.yml"), "shop")
    status, said = people.run(*deploy, "--resolve-image=never", token=ci)
    assert (status, "port 8011 needs the grant port=8011" in said) == (1, True), said
    assert people.run("secret", "ls", "-q", token=ci) == (0, ""), "nothing was half deployed"
    assert people.run("secret", "create", "x", "-", given="x", token=ci)[0] == 1
    people.root("token", "update", "--grant-add", "port=8000-8099", "ci")
    for _ in range(2):
        status, said = people.run(*deploy, "--resolve-image=changed", token=ci)
        assert status == 0, said
    assert set(people.swarm.containers("shop_web", [3]))
    assert "shop_data" in people.run("volume", "ls", "--no-size", token=ci)[1]
    assert "shop_web" in (listed := people.run("service", "ls", token=ci)[1])
    assert "bank" not in listed + people.run("history", token=ci)[1]
    assert people.run("exec", "shop_web.1", "sh", "-c", "echo in; exit 7", token=ci) == (7, "in\n")
    history = people.root("history", "--tail=all").decode()
    for line in ("token ci created with the role deploy in shop", "refused: ci(token) lacks"):
        assert line in history
    named = [line for line in history.split("\n") if f"ci(token)@{people.swarm.ip(4)}" in line]
    assert any("command run in shop_web.1" in line for line in named), history
    assert b"never" not in people.root("token", "ls")


def test_a_token_ships_a_build_for_its_own_stack_only(people: People, ci: str) -> None:
    """The client builds on the engine of host 1."""
    swarm = people.swarm
    file = people.folder / "built.yml"
    (people.folder / "sources").mkdir()
    (people.folder / "sources" / "large").write_bytes(os.urandom(17 << 20))  # above any other body
    (people.folder / "sources" / "Dockerfile").write_text("FROM busybox\nCOPY large /\n")
    file.write_text(json.dumps({"services": {"built": {"build": "sources", "command": SLEEP[1:]}}}))
    how = {"token": ci, "DOCKER_HOST": f"unix://{swarm.lab.socket_path(swarm.host(1))}"}
    status, said = people.run("stack", "deploy", "--build", "-c", str(file), "bank", **how)
    assert (status, "limited to shop" in said, "Building" in said) == (1, True, False), said
    deploy = ("stack", "deploy", "--build", "-c", str(file), "shop")
    status, said = people.run(*deploy, **how)
    assert (status, "needs the grant build" in said, "Building" in said) == (1, True, False), said
    people.root("token", "update", "--grant-add", "build", "ci")
    swarm.eventually("host 2 knows the grant", lambda: people.run(*deploy, **how)[0] == 0)
    assert swarm.settled("shop_built", 1)[0].place == 3
    people.root("service", "rm", "shop_built")


def test_a_token_brings_up_a_project_with_an_upload_shared_data_and_a_hook(people: People) -> None:
    token = people.token("--role=deploy", "--stack=blog", "blogger")
    people.swarm.eventually("it is known", lambda: people.run("node", "ls", token=token)[0] == 0)
    base = {
        "image": "busybox",
        "command": SLEEP[1:],
        "volumes": ["posts:/posts", "./page:/page:ro"],
    }
    hook = {"command": "cp /page /posts/page"}
    file = people.folder / "blog.yml"
    (people.folder / "page").write_text("hello")
    project = ("-p", "blog", "-f", str(file))
    services = {"app": base | {"post_start": [hook]}, "feed": base | {"network_mode": "none"}}
    file.write_text(json.dumps({"services": services, "volumes": {"posts": {}}}))
    for expected in ("app, feed stay together", "Nothing had to change"):
        status, said = people.run("up", *project, "--pull=never", token=token)
        assert (status, expected in said) == (0, True), said
    assert people.run("exec", "blog_feed.1", "cat", "/posts/page", token=token) == (0, "hello")
    people.root("down", *project, "--volumes")
    people.root("token", "rm", "blogger")


def test_the_docker_command_has_a_users_rights_by_her_context(people: People) -> None:
    rights = ("--role=deploy", "--stack=shop", "--grant=port=8011", "--no-password")
    people.root("user", "create", *rights, "alice")
    archive = people.folder / "alice.tar"
    archive.write_bytes(people.root("user", "context", "--address", people.address, "alice"))
    assert people.run("context", "import", "alice", str(archive))[0] == 0
    people.swarm.eventually("it is known", lambda: people.alice("version")[0] == 0)
    assert people.alice("stack", "ls", "--format={{.Name}}") == (0, "shop\n")
    assert people.alice("exec", "-i", "shop_web.1", "cat", given="half\n") == (0, "half\n")
    assert people.alice("logs", "shop_web.1") == (0, "ready\n")
    for argv in (
        ("info",),
        ("service", "logs", "shop_web"),
        ("service", "inspect", "--pretty", "shop_web"),
        ("stack", "deploy", "--detach", "-c", str(people.folder / "shop.yml"), "shop"),
        ("service", "update", "--detach", "--label-add=a=b", "shop_web"),
        ("network", "inspect", "shop_default"),
    ):
        assert (done := people.alice(*argv))[0] == 0, done
    for argv, said in {
        ("exec", "bank_db.1", "true"): "No such container",
        ("exec", "--privileged", "shop_web.1", "true"): "needs the grant privileged",
        ("run", "busybox"): "needs the role administer",
        ("cp", "shop_web.1:/etc/passwd", "-"): "needs the role administer",
        ("swarm", "join-token", "manager"): "needs the role administer",
        ("network", "create", "shop_local"): "needs the role administer",
        ("network", "rm", "bridge"): "not found",
    }.items():
        status, text = people.alice(*argv)
        assert status, text
        assert said in text


def test_docker_py_has_them_by_the_same_certificate(people: People, monkeypatch) -> None:
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):  # they would override its ca.pem
        monkeypatch.delenv(name, raising=False)
    with tarfile.open(people.folder / "alice.tar") as archive:
        for name in ("ca", "cert", "key"):
            data = archive.extractfile(f"tls/docker/{name}.pem").read()
            (people.folder / f"{name}.pem").write_bytes(data)
    environment = {
        "DOCKER_HOST": f"tcp://{people.address}",
        "DOCKER_TLS_VERIFY": "1",
        "DOCKER_CERT_PATH": str(people.folder),
    }

    def use() -> None:
        client = docker.from_env(environment=environment)
        (web,) = client.services.list()
        people.swarm.settled("shop_web", 1)
        assert client.containers.get("shop_web.1").exec_run("echo in").output == b"in\n"
        assert web.scale(1)
        with pytest.raises(docker.errors.APIError, match="needs the grant bind=/"):
            client.services.create(
                "busybox", name="shop_x", labels=web.attrs["Spec"]["Labels"], mounts=["/:/host"]
            )
        client.close()

    with outside(people.swarm) as thread:
        thread.submit(use).result()


def test_a_reader_sees_no_variable_and_reaches_nothing_of_the_engine(people: People) -> None:
    reader = people.token("--role=read", "reader")
    for argv in (("service", "inspect", "bank_db"), ("stack", "ps", "shop"), ("history",)):
        status, said = people.run(*argv, token=reader)
        assert (status, "hidden" in said) == (0, False), said
    assert "ready" in people.run("service", "logs", "shop_web", token=reader)[1]
    for line, status in {
        "GET /containers/bank_db.1/json": 200,
        "GET /containers/bank_db.1/export": 403,
        "GET /containers/..%2Fimages%2Fbusybox/json": 404,
        "GET /images/json": 403,
        "GET /swarm%2Funlockkey": 403,
    }.items():
        assert people.status(line, reader, Upgrade="tcp", Connection="Upgrade") == status, line
    assert people.status("GET /swarm", reader, **{"X-Swarmd-As": "alice"}) == 403


def test_a_revocation_ends_an_open_stream_within_a_second(people: People, ci: str) -> None:
    streams = {
        ("token", "rm", "ci"): people.start("service", "logs", "-f", "shop_web", token=ci),
        ("user", "rm", "alice"): people.start(
            "--context=alice", "exec", "-i", "shop_web.1", "sh", "-c", "echo ready; cat"
        ),
    }
    for revocation, stream in streams.items():
        with stream:
            assert "ready" in stream.stdout.readline()
            people.root(*revocation)
            revoked_at = time.perf_counter()
            stream.stdout.readline()
            assert time.perf_counter() - revoked_at < 1
    assert "was revoked" in people.run("service", "ls", token=ci)[1]
    assert people.alice("service", "ls")[0] == 1


def test_failed_logins_are_limited_and_lock_nobody_out(people: People, ci: str) -> None:
    admin = people.token("--role=administer", "admin")
    statuses = [people.status("GET /services", ci) for _ in range(6)]
    assert (statuses[0], statuses[-1]) == (401, 429)
    assert people.status("GET /images/json", admin) == 200
    assert "a login to the API failed" in people.swarm.logs()
    other_swarms = admin[:9] + "0" * 32 + admin[41:]
    assert "for another swarm" in people.run("node", "ls", token=other_swarms)[1]


def test_an_operators_certificate_serves_its_name_and_tokens_go_on(people: People) -> None:
    token = people.token("own")
    own = people.folder / "own.pem"
    request = ("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=api")
    names = ("-addext", f"subjectAltName=IP:{people.swarm.ip(2)}")
    made = subprocess.run(
        ["openssl", *request, *names, "-keyout", "-", "-out", own], capture_output=True, check=True
    )
    people.root("secret", "create", "api", "-", given=own.read_bytes() + made.stdout)
    people.root("swarm", "update", "--api-certificate", "api")
    unpinned = token[:9] + "0" * 32 + token[41:]
    people.swarm.eventually(
        "it is shown",
        lambda: not people.run("node", "ls", token=unpinned, SSL_CERT_FILE=str(own))[0],
    )
    assert people.run("node", "ls", token=token)[0] == 0
    stats = ("stats", "--no-stream", "bank_db.1")  # docker is shown the operator's certificate
    assert people.run(*stats, token=token, SSL_CERT_FILE=str(own))[0] == 0
    people.root("swarm", "update", "--api-listen", "192.0.2.1:2376")
    warnings = ("info", "--format={{.Warnings}}")
    people.swarm.eventually(
        "it says why", lambda: "remote API" in people.swarm.docker(2, *warnings)
    )
    people.root("swarm", "update", "--api-listen", "")
    people.swarm.eventually(
        "it is off", lambda: "remote API on" in people.run("node", "ls", token=token)[1]
    )
