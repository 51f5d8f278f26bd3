"""What a real node reports of folders, anonymous and remote volumes binds a service, or does not.

The services have no label, and only the docker command is used.
"""

import pytest

from tests.real.swarm import BRIEFLY, SLEEP

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

CREATE = ("service", "create", "--detach", "--no-resolve-image", "--restart-delay=0s", BRIEFLY)


def create(swarm, name, *flags, command=SLEEP):
    swarm.docker(1, *CREATE, f"--name={name}", *flags, *command)
    swarm.settled(name, 1)


def shell(swarm, name, script):
    return swarm.docker(1, "exec", f"{name}.1", "sh", "-c", script).strip()


def update(swarm, name, *flags):
    swarm.docker(1, "service", "update", "--quiet", "--no-resolve-image", "--force", *flags, name)
    swarm.settled(name, 1)


def find_home(swarm, name):
    """The number of the host that is the service's home, or None."""
    for node in swarm.get(1, "/nodes"):
        if f"swarmd.home.{name}.1" in node["Spec"]["Labels"]:
            return next(n for n in (1, 2, 3) if swarm.host(n) == node["Description"]["Hostname"])
    return None


def build(swarm, tag, version):
    """An image with a VOLUME that has the file `version`, on the first host."""
    script = f"mkdir /app; echo {version} >/app/version"
    swarm.engine_docker(1, "run", "--name=built", "--network=none", "busybox", "sh", "-c", script)
    swarm.engine_docker(1, "commit", "--change=VOLUME /app", "built", tag)
    swarm.engine_docker(1, "rm", "built")


def test_an_images_volume_is_renewed_until_a_task_changes_it(swarm):
    for version in "123":
        build(swarm, f"app:{version}", version)
    pinned = f"--constraint=node.hostname=={swarm.host(1)}"
    create(swarm, "app", pinned, command=("app:1", *SLEEP[1:]))
    update(swarm, "app", "--image=app:2")
    assert shell(swarm, "app", "cat /app/version") == "2"
    assert find_home(swarm, "app") is None

    shell(swarm, "app", "echo row >/app/rows")
    update(swarm, "app", "--image=app:3")
    assert shell(swarm, "app", "cat /app/version /app/rows").split() == ["2", "row"]
    assert "Mounts" not in swarm.get(1, "/services")[0]["Spec"]["TaskTemplate"]["ContainerSpec"]

    swarm.docker(1, "service", "rm", "app")
    swarm.eventually("its containers are gone", lambda: not swarm.task_containers())
    swarm.engine_docker(1, "volume", "prune", "--force")
    create(swarm, "app", pinned, command=("app:3", *SLEEP[1:]))
    assert shell(swarm, "app", "cat /app/rows") == "row"


def test_a_write_just_before_scaling_to_zero_is_kept(swarm):
    script = "trap 'echo last >>/v/rows; exit 0' TERM; sleep 1000000 & wait"
    create(swarm, "late", "--mount=dst=/v", command=("busybox", "sh", "-c", script))
    swarm.docker(1, "service", "scale", "--detach", "late=0")
    swarm.eventually("its container is gone", lambda: not swarm.task_containers())
    swarm.docker(1, "service", "scale", "--detach", "late=1")
    swarm.settled("late", 1)
    assert shell(swarm, "late", "cat /v/rows") == "last"


def test_a_folder_binds_once_it_is_written_and_a_job_finds_it(swarm, tmp_path):
    (tmp_path / "page").write_text("read only")
    mount = f"--mount=type=bind,src={tmp_path},dst=/v"
    create(swarm, "site", mount)
    shell(swarm, "site", "cat /v/page; mkfifo /v/pipe; touch /v/lock")
    update(swarm, "site")
    assert find_home(swarm, "site") is None

    shell(swarm, "site", "echo upload >/v/upload")
    home = swarm.awaited("it has a home", lambda: find_home(swarm, "site"))
    assert swarm.containers("site", [home])
    job = ("--mode=replicated-job", "--name=archive", f"{mount},readonly", "busybox", "true")
    swarm.docker(1, "service", "create", "--quiet", "--no-resolve-image", *job)
    assert swarm.docker(1, "service", "ps", "--format={{.Node}}", "archive").split() == [
        swarm.host(home)
    ]


def test_a_volume_with_options_on_one_node_is_not_made_up_on_the_others(swarm):
    options = ("--opt=type=tmpfs", "--opt=device=tmpfs")
    swarm.engine_docker(2, "volume", "create", *options, "share")
    swarm.docker(1, *CREATE, "--name=users", "--replicas=3", "--mount=src=share,dst=/v", *SLEEP)
    swarm.settled("users", 3)
    assert len(swarm.containers("users", [2])) == 3
    for number in (1, 3):
        assert "share" not in swarm.engine_docker(number, "volume", "ls", "--quiet").split()
