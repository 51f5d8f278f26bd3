"""Real prunes take no image of a fail-over for good."""

import time
from pathlib import Path

import pytest

from tests.real.pools import await_copies, boot, cleaning_pools, run_on
from tests.real.registry import PASSWORD, USER, registry
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.timeout(600)]

#: The prunes spare the lab's own images.  A container inherits the label.
MARK = "prunable=yes"
ONLY_MARKED = ("--filter", f"label={MARK}")
#: of the mirror, of an id on a worker, and of a tag on a manager
NAMES = {"db", "taken", "tagged"}


def build(swarm: RealSwarm, number: int, name: str, tag: str) -> str:
    """Return the id of an image with a volume, and with the labels of a build of Compose."""
    made = swarm.engine_docker(number, "create", "busybox").strip()
    labels = f"LABEL {MARK} name={name} com.docker.compose.project=blog"
    image_id = swarm.engine_docker(number, "commit", "-c", labels, "-c", "VOLUME /data", made, tag)
    swarm.engine_docker(number, "rm", made)
    return image_id.strip()


def list_images(swarm: RealSwarm, number: int) -> set[str]:
    ids = swarm.engine_docker(number, "images", "--all", "--quiet", *ONLY_MARKED).split()
    form = "--format={{.Config.Labels.name}}"
    return set(swarm.engine_docker(number, "image", "inspect", form, *ids).split() if ids else ())


def list_held(swarm: RealSwarm, number: int) -> set[str]:
    listing = ("ps", "--all", "--filter=label=swarmd.keeps-image", '--format={{.Label "name"}}')
    return set(swarm.engine_docker(number, *listing).split())


def await_held(swarm: RealSwarm, number: int, names: set[str]) -> None:
    swarm.eventually(f"host {number} holds {names}", lambda: list_held(swarm, number) == names, 90)


def deploy(swarm: RealSwarm, address: str) -> None:
    """All services end up on host 2, and may go to host 3."""

    def create(name: str, image: str, *flags: str) -> None:
        argv = ("service", "create", "--detach", "--name", name, "--restart-delay=1s", *flags)
        swarm.docker(1, *argv, image, *SLEEP[1:])

    on_workers = "--constraint=node.role==worker"
    published = f"{address}/private/db:1"
    build(swarm, 1, "db", published)
    swarm.docker(1, "login", "-u", USER, "-p", PASSWORD, address)
    swarm.docker(1, "push", "--quiet", published)
    swarm.engine_docker(1, "rmi", published)
    swarm.docker(1, "node", "update", "--label-add=swarmd.home.db.1=yes", swarm.host(2))
    mirrored = ("-lswarmd.sticky=yes", "-lswarmd.mirror=10s", "--mount=source=rows,target=/data")
    create("db", published, "--with-registry-auth", on_workers, *mirrored)

    local = ("--no-resolve-image", "-lswarmd.sticky=no")
    on_second = f"-lswarmd.prefer=node.hostname=={swarm.host(2)}"
    create("taken", build(swarm, 2, "taken", "taken"), *local, on_workers, on_second)
    build(swarm, 1, "tagged", "127.0.0.1:1/tagged")
    create(
        "tagged", "127.0.0.1:1/tagged", *local, f"-lswarmd.prefer=node.hostname=={swarm.host(1)}"
    )
    assert [swarm.settled(name, 1)[0].place for name in sorted(NAMES)] == [2, 1, 2]


def prune(swarm: RealSwarm) -> None:
    await_held(swarm, 3, NAMES)
    assert swarm.engine_docker(3, "volume", "ls", "--quiet") == ""
    assert swarm.engine_docker(3, "ps", "-aq", "-flabel=com.docker.compose.project=blog") == ""
    holders = swarm.engine_docker(3, "ps", "--all", "--quiet")
    everything = ("system", "prune", "--all", "--force", "--volumes", *ONLY_MARKED)
    swarm.engine_docker(3, "image", "prune", "--all", "--force", *ONLY_MARKED)
    swarm.engine_docker(3, *everything, "--filter=label!=swarmd.keeps-image")
    assert list_images(swarm, 3) == NAMES
    assert swarm.engine_docker(3, "ps", "--all", "--quiet") == holders

    assert "Deleted Containers" in swarm.docker(3, *everything)
    assert list_images(swarm, 3) == NAMES

    pruned = swarm.engine_docker(3, *everything)
    pruned_at = time.perf_counter()
    swarm.eventually("the mirror's image is back", lambda: "db" in list_held(swarm, 3))
    print(f"{pruned}held again after {time.perf_counter() - pruned_at:.0f} s")  # noqa: T201
    # The engine may delete an image while it creates a new holder, which then proves nothing.
    swarm.eventually("all images are back", lambda: list_images(swarm, 3) == NAMES, 90)
    await_held(swarm, 3, NAMES)


def lose_the_origins(swarm: RealSwarm) -> None:
    """The worker dies, and the manager is drained and loses its tag."""
    await_held(swarm, 1, {"tagged"})  # the constraints of the others keep them off managers
    swarm.engine_docker(3, "image", "prune", "--all", "--force", *ONLY_MARKED)
    swarm.lab.poweroff(swarm.host(2))
    swarm.docker(1, "node", "update", "--availability=drain", swarm.host(1))
    swarm.engine_docker(1, "rmi", "--force", "127.0.0.1:1/tagged")
    swarm.eventually("host 2 is down", lambda: swarm.node_states(1)[swarm.host(2)] == "Down")
    for name in ("taken", "tagged"):
        swarm.eventually(
            f"{name} runs on host 3", lambda name=name: bool(swarm.containers(name, [3]))
        )
    assert "could not start on its mirror" not in run_on(swarm, 1, "swarmd service explain db")
    boot(swarm, 2)


def test_a_pruned_host_can_still_take_over(hosts: RealSwarm, tmp_path: Path) -> None:
    hosts.reset()
    hosts.form(managers=1)
    with cleaning_pools(hosts):
        for number in (2, 3):
            run_on(hosts, number, "swarmd volume pool create --size 1G")
        with registry(hosts, tmp_path) as address:
            deploy(hosts, address)
            await_copies(hosts, 1)
            prune(hosts)
        lose_the_origins(hosts)
        hosts.empty()
        for number in (1, 3):
            await_held(hosts, number, set())
            hosts.engine_docker(number, "system", "prune", "--all", "--force", *ONLY_MARKED)
            assert list_images(hosts, number) == set()
    hosts.engine_docker(2, "image", "prune", "--all", "--force", *ONLY_MARKED)
