"""What a service's options do to real containers, by the unmodified docker CLI."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import swarmd
from tests.real.registry import PASSWORD, USER, registry
from tests.real.swarm import BRIEFLY, COMMAND_S, SLEEP, DockerError, RealSwarm
from tools.lab.unix_http import call

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]


def test_an_image_is_pulled_with_the_credentials_that_came_with_the_service(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """And runs by the digest that its tag had when the service was made."""
    with registry(swarm, tmp_path) as address:
        image = f"{address}/private/tool:1"
        swarm.docker(1, "tag", "busybox", image)
        swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
        swarm.docker(1, "push", "-q", image)
        swarm.docker(1, "rmi", image)
        argv = ("service", "create", BRIEFLY, "--mode", "global", "--name", "tool")
        swarm.docker(1, *argv, "--with-registry-auth", image, *SLEEP[1:])
        running = swarm.settled("tool", 3)
        assert {task.place for task in running} == {1, 2, 3}
        shown = swarm.docker(2, "service", "inspect", "-f", _IMAGE, "tool").strip()
        assert shown.startswith(f"{image}@sha256:")
        swarm.docker(1, "service", "rm", "tool")
        swarm.eventually("its containers are gone", lambda: not swarm.task_containers())
        _remove_image(swarm, image)

        # The same without them: the nodes say why they cannot, and keep trying.
        swarm.docker(1, *argv, "--detach", image, *SLEEP[1:])
        why = f"No such image: {image}"
        swarm.eventually("each node says why", lambda: len(_said_by(swarm, "tool", why)) == 3)
        assert not swarm.running("tool")


_IMAGE = "{{.Spec.TaskTemplate.ContainerSpec.Image}}"


def test_a_task_runs_when_its_container_is_healthy_and_is_replaced_when_it_is_not(
    swarm: RealSwarm,
) -> None:
    check = ("--health-cmd", "ls /tmp/well", "--health-interval", "100ms")
    argv = ("service", "create", "--name", "judged", "--detach", *check, "--health-retries", "3")
    swarm.docker(1, *argv, "--health-start-period", "60s", *SLEEP)
    started = swarm.awaited("a container has started", lambda: swarm.containers("judged") or None)
    swarm.eventually("it is starting", lambda: _states(swarm, "judged") == ["starting"])
    ((container, place),) = _places(swarm, "judged").items()
    swarm.docker(place, "exec", container, "touch", "/tmp/well")
    (first,) = swarm.settled("judged", 1)
    assert first.container_id in started

    swarm.docker(place, "exec", container, "rm", "/tmp/well")
    swarm.eventually("it is given up", lambda: _states(swarm, "judged")[1:2] == ["failed"])
    assert "unhealthy container" in _errors(swarm, "judged")[1]
    cause = swarmd(swarm, "service", "explain", "judged").splitlines()[1]
    assert "its health check printed: ls: /tmp/well: No such file" in cause


def test_an_update_that_fails_pauses_and_the_rest_runs_on(swarm: RealSwarm) -> None:
    create = ("service", "create", "--detach", "--name", "careful", "--replicas", "3")
    swarm.docker(1, *create, *SLEEP)
    old = {task.task_id for task in swarm.settled("careful", 3)}
    # The delay holds the second slot back: a task that is seen to run gives its place to the next.
    pace = ("--update-parallelism", "1", "--update-delay", "1m", "--update-monitor", "1m")
    how = (*pace, "--args", "sh -c 'exit 3'")
    # The progress display says it and ends with an error, as docker's does.
    with pytest.raises(DockerError, match="update paused: update paused due to failure"):
        swarm.docker(1, "service", "update", *how, "careful")
    state, message = _update(swarm, "careful")
    assert state == "paused"
    assert "early termination of task" in message
    assert len({task.task_id for task in swarm.running("careful")} & old) == 2
    assert "task: non-zero exit (3)" in _errors(swarm, "careful")


def test_a_task_that_ends_is_restarted_as_its_policy_says(swarm: RealSwarm) -> None:
    delay = ("--restart-delay", "100ms", "--detach")
    create = ("service", "create", *delay)
    once = ("--restart-condition", "none", "busybox", "true")
    swarm.docker(1, *create, "--name", "once", *once)
    tries = ("--restart-condition", "on-failure", "--restart-max-attempts", "2")
    swarm.docker(1, *create, "--name", "thrice", *tries, "busybox", "false")
    fine = ("--restart-condition", "on-failure", "busybox", "true")
    swarm.docker(1, *create, "--name", "fine", *fine)
    swarm.eventually("one and two more", lambda: _states(swarm, "thrice") == ["failed"] * 3)
    assert _errors(swarm, "thrice") == ["task: non-zero exit (1)"] * 3
    swarm.eventually("it ends well", lambda: _states(swarm, "once") == ["complete"])
    swarm.eventually("it ends well", lambda: _states(swarm, "fine") == ["complete"])


def test_a_task_is_asked_to_stop_by_its_signal_and_killed_after_its_grace(
    swarm: RealSwarm,
) -> None:
    say = "trap 'echo asked; exit 0' USR1; echo ready; while :; do sleep 0.1; done"
    stop = ("--stop-signal", "USR1", "--name", "polite", "busybox", "sh", "-c", say)
    swarm.docker(1, "service", "create", BRIEFLY, *stop)
    deaf = "trap '' TERM; while :; do sleep 0.1; done"
    grace = ("--stop-grace-period", "1s", "--name", "deaf", "busybox", "sh", "-c", deaf)
    swarm.docker(1, "service", "create", BRIEFLY, *grace)
    swarm.docker(1, "service", "update", "--detach", "--force", "polite")
    swarm.docker(1, "service", "update", "--detach", "--force", "deaf")
    swarm.eventually("it says so", lambda: "asked" in swarm.docker(1, "service", "logs", "polite"))
    swarm.eventually("the deaf one is killed", lambda: 137 in _exit_statuses(swarm, "deaf"))
    swarm.settled("polite", 1)
    swarm.settled("deaf", 1)


def test_memory_is_reserved_and_limited(swarm: RealSwarm) -> None:
    memory = ("--limit-memory", "64M", "--reserve-memory", "32M", "--limit-cpu", "0.5")
    swarm.docker(1, "service", "create", "--detach", "--name", "small", *memory, *SLEEP)
    swarm.settled("small", 1)
    ((container, place),) = _places(swarm, "small").items()
    form = "{{.HostConfig.Memory}} {{.HostConfig.NanoCpus}}"
    assert swarm.docker(place, "inspect", "-f", form, container).split() == [
        "67108864",
        "500000000",
    ]


def test_a_timer_that_removes_stopped_containers_makes_no_task_fail(swarm: RealSwarm) -> None:
    """It meets those of tasks that are about to start, too."""
    create = ("service", "create", "--detach", "--name", "brief", "--replicas", "6")
    swarm.docker(1, *create, "--restart-delay", "500ms", "busybox", "sh", "-c", "exit 3")
    said: dict[str, str] = {}

    def prune(number: int) -> None:
        """On each host by itself, as timers do.  The tasks fail at full speed meanwhile."""
        engine = swarm.lab.socket_path(swarm.host(number))
        for _ in range(25):
            time.sleep(0.5)
            assert call(engine, "POST", "/containers/prune", longest_s=COMMAND_S).status == 200
            tasks = swarm.get(1, "/tasks")
            said.update({t["ID"]: t["Status"]["Err"] for t in tasks if t["Status"].get("Err")})

    with ThreadPoolExecutor(len(swarm.numbers)) as pool:
        list(pool.map(prune, swarm.numbers))
    assert set(said.values()) == {"task: non-zero exit (3)"}


def test_a_volume_with_other_options_is_named_and_not_written_to(swarm: RealSwarm) -> None:
    def mount(size: str) -> str:
        options = f"volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=size={size}"
        return f"type=volume,source=sized,target=/d,volume-driver=local,{options}"

    here = ("--constraint", f"node.hostname=={swarm.host(1)}")
    swarm.docker(
        1, "service", "create", BRIEFLY, "--name", "old", *here, "--mount", mount("1m"), *SLEEP
    )
    swarm.docker(
        1, "service", "create", BRIEFLY, "--name", "same", *here, "--mount", mount("1m"), *SLEEP
    )
    swarm.settled("same", 1)
    create = ("service", "create", "--detach", "--name", "new", *here)
    swarm.docker(1, *create, "--mount", mount("2m"), *SLEEP)
    why = "volume sized is on this node already, made with other options (o: size)"
    swarm.eventually("it says why", lambda: bool(_said_by(swarm, "new", why)))
    swarm.empty()
    swarm.docker(1, "volume", "rm", "sized")


def _ps(swarm: RealSwarm, service: str, form: str) -> list[str]:
    """A column of `service ps`, newest task first."""
    argv = ("service", "ps", "--no-trunc", "--format", form, service)
    return swarm.docker(1, *argv).splitlines()


def _states(swarm: RealSwarm, service: str) -> list[str]:
    return [line.split()[0].lower() for line in _ps(swarm, service, "{{.CurrentState}}")]


def _errors(swarm: RealSwarm, service: str) -> list[str]:
    return [line.strip('"') for line in _ps(swarm, service, "{{.Error}}")]


def _said_by(swarm: RealSwarm, service: str, words: str) -> set[str]:
    """Nodes of tasks whose errors begin with these words."""
    lines = [line.split(" ", 1) for line in _ps(swarm, service, "{{.Node}} {{.Error}}")]
    return {node for node, error in lines if error.strip('"').startswith(words)}


def _update(swarm: RealSwarm, service: str) -> tuple[str, str]:
    form = "{{.UpdateStatus.State}} {{.UpdateStatus.Message}}"
    state, message = swarm.docker(1, "service", "inspect", "-f", form, service).split(" ", 1)
    return state, message


def _places(swarm: RealSwarm, service: str) -> dict[str, int]:
    """The host of each running container of a service."""
    return {c: n for n in swarm.numbers for c in swarm.containers(service, [n])}


def _exit_statuses(swarm: RealSwarm, service: str) -> list[int]:
    """Of the service's containers that ended, as their engines say."""
    only = (
        "--filter",
        f"label=com.docker.swarm.service.name={service}",
        "--filter",
        "status=exited",
    )
    form = ("inspect", "-f", "{{.State.ExitCode}}")
    return [
        int(swarm.docker(number, *form, container))
        for number in swarm.numbers
        for container in swarm.docker(number, "ps", "-aq", *only).split()
    ]


def _remove_image(swarm: RealSwarm, image: str) -> None:
    for number in swarm.numbers:
        if swarm.docker(number, "images", "-q", image):
            swarm.docker(number, "rmi", "-f", image)


def test_containers_are_in_the_networks_that_users_made(swarm: RealSwarm) -> None:
    """On managers and workers: proxies look for them there, by the docker CLI's filters."""
    swarm.docker(1, "network", "create", "-d", "overlay", "shop")
    network = swarm.docker(1, "network", "inspect", "-f", "{{.ID}}", "shop").strip()
    create = ("service", "create", "--detach", "--name", "web", "--mode", "global")
    swarm.docker(1, *create, "--network", "shop", *SLEEP)
    form = "{{range $name, $end := .NetworkSettings.Networks}}{{$name}} {{$end.NetworkID}}{{end}}"
    for task in swarm.settled("web", 3):
        listed = ("ps", "-q", "--no-trunc", "--filter", "network=shop")
        assert swarm.docker(task.place, *listed).split() == [task.container_id]
        assert swarm.docker(task.place, *listed[:3], "--filter", f"network={network}").strip()
        shown = swarm.docker(task.place, "inspect", "-f", form, task.container_id)
        assert shown.split() == ["shop", network]
        names = swarm.docker(task.place, "network", "ls", "--format", "{{.Name}} {{.Driver}}")
        assert "shop overlay" in names.splitlines()
        form_here = "{{range .Containers}}{{.Name}}{{end}}"
        assert "web." in swarm.docker(task.place, "network", "inspect", "-f", form_here, "shop")
    swarm.docker(1, "service", "rm", "web")
    swarm.eventually("its containers are gone", lambda: not swarm.task_containers())
    swarm.docker(1, "network", "rm", "shop")


def test_the_swap_of_a_service_is_added_to_its_memory(swarm: RealSwarm) -> None:
    flags = ("--limit-memory=64m", "--memory-swap=16m", "--memory-swappiness=0")
    swarmd(swarm, "service", "create", "-d", "--no-resolve-image", "--name=swaps", *flags, *SLEEP)

    def read_limit() -> int:
        (task,) = swarm.settled("swaps", 1)
        template = "--format={{.HostConfig.MemorySwap}}"
        return int(swarm.engine_docker(task.place, "inspect", template, task.container_id))

    assert read_limit() == 80 << 20
    swarmd(swarm, "service", "update", "--memory-swap=-1", "swaps")
    assert read_limit() == -1
