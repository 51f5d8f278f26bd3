"""Images whose names stay and whose contents change, on real engines with a real registry."""

import io
import json
import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import docker
import pytest

from swarmd.images.prune import PERIOD_S
from tests.real.registry import PASSWORD, USER, registry
from tests.real.services.helpers.images import image_store
from tests.real.swarm import BRIEFLY, SLEEP, RealSwarm, Running
from tools.lab import stores

pytestmark = pytest.mark.real

_LOCAL = "127.0.0.1:1/built:latest"
CREATE = ("service", "create", "--mode", "global", "--no-resolve-image", "--with-registry-auth")


def _push(swarm: RealSwarm, image: str, version: str) -> None:
    """From host 1, which keeps a copy."""
    made = swarm.docker(1, "create", "busybox").strip()
    changes = ("-c", f"ENV VERSION={version}", "-c", f"LABEL version={version}")
    swarm.docker(1, "commit", *changes, made, image)
    swarm.docker(1, "rm", made)
    swarm.docker(1, "push", "-q", image)


def _build(swarm: RealSwarm, number: int, version: str) -> None:
    """With BuildKit, through the engine's API: the command would need the buildx plugin."""
    text = f"FROM busybox\nENV VERSION={version}\n".encode()
    context = io.BytesIO()
    with tarfile.open(fileobj=context, mode="w") as archive:
        member = tarfile.TarInfo("Dockerfile")
        member.size = len(text)
        archive.addfile(member, io.BytesIO(text))
    with docker.APIClient(f"unix://{swarm.lab.socket_path(swarm.host(number))}") as client:
        query = {"version": "2", "t": _LOCAL}
        answer = client.post(client._url("/build"), context.getvalue(), params=query)
    assert "moby.image.id" in answer.text, answer.text


def _versions(swarm: RealSwarm, service: str) -> list[str]:
    """What each running container of a service was made of."""
    form = "{{range .Config.Env}}{{println .}}{{end}}"
    shown = [
        swarm.docker(number, "inspect", "-f", form, container)
        for number in swarm.numbers
        for container in swarm.containers(service, [number])
    ]
    return [line for text in shown for line in text.splitlines() if line.startswith("VERSION")]


def test_a_rollback_of_a_tag_that_was_built_again_runs_the_former_image(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """No registry knows it.  The new build has a health check that fails, which a job ignores."""

    def build(version: str, *changes: str) -> None:
        made = swarm.docker(1, "create", "busybox", *SLEEP[1:]).strip()
        swarm.docker(1, "commit", "-c", f"ENV VERSION={version}", *changes, made, image)
        swarm.docker(1, "rm", made)

    image = _LOCAL
    file = tmp_path / "built.yml"
    here = {"placement": {"constraints": [f"node.hostname=={swarm.host(1)}"]}}
    update = {"failure_action": "rollback", "monitor": "3s"}
    app = {"image": image, "deploy": {**here, "update_config": update}}
    job = {"image": image, "command": "sleep 2", "deploy": {**here, "mode": "replicated-job"}}
    file.write_text(json.dumps({"services": {"app": app, "job": job}}))
    deploy = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[1].url, "stack", "deploy"]
    deploy += ["--detach=false", "-c", str(file), "s"]
    build("1")
    subprocess.run(deploy, check=True, capture_output=True)
    build("2", "-c", 'HEALTHCHECK --interval=200ms --retries=1 CMD ["false"]')
    ended = subprocess.run(deploy, check=False, capture_output=True, text=True)
    assert "rolled back to built:latest, 1/1 running" in ended.stderr, ended
    assert _versions(swarm, "s_app") == ["VERSION=1"]
    argv = ("service", "ps", "--format", "{{.CurrentState}}", "s_job")
    swarm.eventually("the job ran twice", lambda: swarm.docker(1, *argv).count("Complete") == 2)


@pytest.mark.parametrize("store", stores.STORES)
def test_a_rollback_needs_no_registry(swarm: RealSwarm, tmp_path: Path, store: str) -> None:
    """When a tag moves, the containerd store forgets a pulled digest, and drops a built image."""
    host = swarm.host(3)
    flags = ("--no-resolve-image", "--with-registry-auth", "--quiet")
    with image_store(swarm, host, store):
        with registry(swarm, tmp_path) as address:
            image = f"{address}/private/app:latest"
            swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
            _push(swarm, image, "1")
            there = ("--name", "app", "--constraint", f"node.hostname=={host}")
            monitors = (BRIEFLY, "--rollback-monitor=1s")
            swarm.docker(1, "service", "create", *flags, *there, *monitors, image, *SLEEP[1:])
            _push(swarm, image, "2")
            swarm.docker(1, "service", "update", *flags, "--force", "app")
            assert _versions(swarm, "app") == ["VERSION=2"]
        swarm.docker(1, "service", "rollback", "--quiet", "app")
        assert _versions(swarm, "app") == ["VERSION=1"]

        _build(swarm, 3, "1")
        swarm.docker(1, "service", "update", *flags, "--image", _LOCAL, "app")
        _build(swarm, 3, "2")
        swarm.docker(1, "service", "update", *flags, "--force", "app")
        assert _versions(swarm, "app") == ["VERSION=2"]
        swarm.docker(1, "service", "rollback", "--quiet", "app")
        assert _versions(swarm, "app") == ["VERSION=1"]


def test_a_tag_that_moved_brings_new_code_to_all_nodes(swarm: RealSwarm, tmp_path: Path) -> None:
    """A client of the API names `app:latest`, which the nodes have from before."""
    with registry(swarm, tmp_path) as address:
        image = f"{address}/private/app:latest"
        swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
        _push(swarm, image, "1")
        swarm.docker(
            1, *CREATE, BRIEFLY, "--restart-delay=100ms", "--name", "app", image, *SLEEP[1:]
        )
        swarm.settled("app", 3)
        assert _versions(swarm, "app") == ["VERSION=1"] * 3

        _push(swarm, image, "2")
        update = ("service", "update", "--no-resolve-image", "--with-registry-auth", "--force")
        swarm.docker(1, *update, "app")
        swarm.settled("app", 3)
        assert _versions(swarm, "app") == ["VERSION=2"] * 3

        # It moves again.  A task that ends is followed by one of the same code.
        _push(swarm, image, "3")
        lost, *_ = swarm.containers("app", [1])
        swarm.docker(1, "rm", "-f", lost)
        swarm.eventually("another one runs", lambda: lost not in swarm.containers("app"))
        swarm.settled("app", 3)
        assert _versions(swarm, "app") == ["VERSION=2"] * 3

    # The registry is away: the image that is there is used.
    before = {task.task_id for task in swarm.running("app")}
    swarm.docker(1, *update, "app")
    assert not before & {task.task_id for task in swarm.settled("app", 3)}
    assert _versions(swarm, "app") == ["VERSION=3", "VERSION=2", "VERSION=2"]


def _images(swarm: RealSwarm, number: int) -> set[str]:
    return set(swarm.engine_docker(number, "images", "-aq", "--no-trunc").split())


def _id(swarm: RealSwarm, image: str) -> str:
    return swarm.engine_docker(1, "inspect", "-f", "{{.Id}}", image).strip()


def test_images_are_pre_pulled_copied_and_pruned(swarm: RealSwarm, tmp_path: Path) -> None:
    labels = ("-lswarmd.pre-pull=5m", "-lswarmd.share-image=yes", "-lswarmd.prune-images=1%")
    create = (*CREATE, "-d", *labels, "--update-parallelism=0", "--name", "shop")
    update = ("service", "update", "-d", "--no-resolve-image", "shop", "--image")

    def runs(tag: str) -> None:
        def look() -> bool:
            # In the containerd store, a verified copy has another id than its original.
            ps = ("ps", "-q", "--filter", f"label=version={tag}")
            return all(swarm.engine_docker(number, *ps) for number in swarm.numbers)

        swarm.eventually(f"all nodes run {tag}", look)
        swarm.settled("shop", 3)

    def status() -> str:
        return swarm.docker(1, "service", "inspect", "-f", "{{json .UpdateStatus}}", "shop")

    with registry(swarm, tmp_path) as address:
        name = f"{address}/private/shop"
        swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
        for tag in "abcd":
            _push(swarm, f"{name}:{tag}", tag)
        ids = {tag: _id(swarm, f"{name}:{tag}") for tag in "abcd"}
        swarm.engine_docker(3, "pull", "-q", f"{name}:d")
        pinned = swarm.engine_docker(3, "inspect", "-f", "{{index .RepoDigests 0}}", f"{name}:d")
        swarm.engine_docker(1, "rmi", f"{name}:d")
        swarm.docker(1, *create, f"{name}:a", *SLEEP[1:])
        runs("a")

        before = set(swarm.containers("shop"))
        swarm.docker(1, *update, f"{name}:typo")
        swarm.eventually("the update pauses", lambda: "could not be pulled on" in status())
        assert set(swarm.containers("shop")) == before

        swarm.docker(1, *update, f"{name}:b")
        runs("b")
        # The containerd store then lists the digest among the tags.
        digest = swarm.engine_docker(2, "inspect", "-f", "{{index .RepoDigests 0}}", f"{name}:b")
        swarm.engine_docker(2, "pull", "-q", digest.strip())

    # The registry is down, and only host 1, a manager, has the image.
    swarm.docker(1, *update, f"{name}:c")
    runs("c")
    old = {ids[tag] for tag in "abc"}
    assert old <= _images(swarm, 2)

    swarm.engine_docker(2, "tag", ids["a"], "mine")
    swarm.empty()
    # Only host 3, a worker, has this one.
    swarm.docker(1, *create, pinned.strip(), *SLEEP[1:])
    runs("d")
    swarm.eventually(
        "host 2 prunes all but the image that a user has tagged",
        lambda: old & _images(swarm, 2) == {ids["a"]},
        2 * PERIOD_S,
    )
    assert old <= _images(swarm, 1)  # swarmd did not pull them there


_LARGE = 2_000_000
_PROJECT = """
services:
  web:
    build: {context: web, target: app, args: [GREETING=hello]}
    command: [sh, -c, 'trap exit TERM; sleep 3600 & wait']
    deploy:
      placement: {constraints: [node.hostname!=FIRST]}
      update_config: {monitor: 1s}
      restart_policy: {delay: 100ms}
"""
_DOCKERFILE = """
FROM busybox AS app
ARG GREETING
ENV GREETING=$GREETING
COPY large /large
COPY page /page
FROM app AS broken
COPY absent /
"""


def test_a_built_image_travels_by_layers_from_any_node_that_has_it(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """The client builds on the engine of host 1.  Host 3 has the other image store."""
    for number in swarm.numbers:  # another module's shop would have brought the base layer
        if left := swarm.engine_docker(number, "images", "-q", "swarmd.invalid/shop/*").split():
            swarm.engine_docker(number, "rmi", "--force", *set(left))
    (web := tmp_path / "web").mkdir()
    (web / "Dockerfile").write_text(_DOCKERFILE)
    (web / "large").write_bytes(os.urandom(_LARGE))
    project = _PROJECT.replace("FIRST", swarm.host(1))
    (file := tmp_path / "compose.yml").write_text(project)
    variables = {
        "PATH": f"{Path(swarm.docker_command(1)[0]).parent}:{os.environ['PATH']}",
        "DOCKER_HOST": f"unix://{swarm.lab.socket_path(swarm.host(1))}",
    }

    def stack(*argv: str) -> str:
        command = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[1].url, "stack", *argv]
        env = os.environ | variables
        ended = subprocess.run(command, env=env, check=False, capture_output=True, text=True)
        return f"{ended.stdout}{ended.stderr}exit {ended.returncode}"

    def deploy(page: str) -> str:
        (web / "page").write_text(page)
        return stack("deploy", "--build", "--detach=false", "-c", str(file), "shop")

    def read(task: Running) -> str:
        script = "echo $GREETING $(cat /page) $(wc -c </large)"
        return swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", script)

    def shown() -> tuple[int, str]:
        [task] = swarm.settled("shop_web", 1)
        return task.place, read(task)

    def last_load(number: int) -> int:
        return int(
            re.findall(
                r"loaded a built image.*bytes\W+(\d+)", swarm.daemons[number].log_path.read_text()
            )[-1]
        )

    (other_store,) = set(stores.STORES) - {stores.DEFAULT}
    with image_store(swarm, swarm.host(3), other_store):
        swarm.eventually("all are ready", lambda: set(swarm.node_states(1).values()) == {"Ready"})
        hosts = ", ".join(map(swarm.host, swarm.numbers))
        kept = f"copies follow\n(.*\n)+The image of web is kept on {hosts}\n"
        assert re.search(f"Shipped web: 3 of 3 layers, .* MB, {kept}", said := deploy("one")), said
        assert shown()[1] == f"hello one {_LARGE}\n"

        assert re.search(f"Shipped web: 1 of 3 layers, 0.. kB, {kept}", said := deploy("two")), said
        assert shown()[1] == f"hello two {_LARGE}\n"
        assert all(last_load(number) < _LARGE / 20 for number in swarm.numbers)

        before = swarm.containers("shop_web")
        assert "Shipped web: no new layer" in deploy("two")
        file.write_text(project.replace("target: app", "target: broken"))
        assert "service web: build: it failed, so nothing was deployed" in deploy("three")
        assert swarm.containers("shop_web") == before

        # Only host 3, which got the newer image without its lower layers, can send that one.
        form = ("images", "--format", "{{.Repository}}:{{.Tag}}", "swarmd.invalid/shop/web")
        swarm.docker(1, "node", "update", "--availability=drain", swarm.host(2))
        swarm.eventually("host 2 is empty", lambda: not swarm.containers("shop_web", [2]))
        assert shown() == (3, f"hello two {_LARGE}\n")
        swarm.engine_docker(2, "container", "prune", "-f")
        names = swarm.engine_docker(2, *form).split()
        current = swarm.docker(
            1, "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "shop_web"
        ).strip()
        swarm.engine_docker(1, "rmi", "--force", current)  # it has a holder
        swarm.engine_docker(2, "rmi", "--force", *names)
        swarm.docker(1, "node", "update", "--availability=active", swarm.host(2))
        swarm.docker(1, "service", "scale", "-d", "shop_web=2")
        tasks = {task.place: task for task in swarm.settled("shop_web", 2)}
        assert read(tasks[2]) == f"hello two {_LARGE}\n"

        said = stack("rollback", "shop", "1")
        assert shown()[1] == f"hello one {_LARGE}\n", said


def test_the_swarm_pins_and_pulls_with_its_own_login(swarm: RealSwarm, tmp_path: Path) -> None:
    """No client has a login, and the one that the service has is wrong."""
    command = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[1].url, "registry"]

    def run(*args: str, password: str = "") -> str:
        ended = subprocess.run(
            [*command, *args], input=password, check=False, capture_output=True, text=True
        )
        return ended.stdout + ended.stderr

    with registry(swarm, tmp_path) as address:
        image = f"{address}/team/app:1"
        login = ("login", "-u", USER, "--password-stdin")
        swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
        _push(swarm, image, "1")
        swarm.docker(1, "logout", address)
        assert "is not stored" in run(*login, address, password="wrong")
        assert "is logged in" in run(*login, f"{address}/team", password=f"{PASSWORD}\n")
        try:
            assert run("ls").splitlines()[1].split()[:2] == [f"{address}/team", USER]
            with docker.APIClient(swarm.daemons[1].url) as client:
                digest = client.inspect_distribution(image)["Descriptor"]["digest"]
                task = docker.types.TaskTemplate(
                    docker.types.ContainerSpec(f"{image}@{digest}", args=list(SLEEP[1:])),
                    placement={"Constraints": [f"node.hostname=={swarm.host(2)}"]},
                )
                client._auth_configs.add_auth(address, {"username": USER, "password": "expired"})
                client.create_service(task, name="own")
            swarm.settled("own", 1)
            assert _versions(swarm, "own") == ["VERSION=1"]
        finally:
            assert "is logged out" in run("logout", f"{address}/team")
