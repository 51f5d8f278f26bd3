"""The wear and the disaster that `tests/sim/commands` draws for a seed, on real hosts.

The stack `app` stands for the simulator's `blog`.  Its services run on hosts 2 and 3.
The seeds follow each other on one swarm, and each also runs alone.
"""

import itertools
import re
import time
from collections.abc import Callable, Iterator

import pytest

from tests.advice import find_commands
from tests.real.data.helpers.ledger import PUBLISHED, Ledger, check_death_of_home, keep_ledger
from tests.real.data.helpers.plain_stack import Database
from tests.real.pools import cleaning_pools, run_on
from tests.real.s3 import KEYS, serve_bucket
from tests.real.swarm import BRIEFLY, SLEEP, RealSwarm
from tests.real.thin_disks import thin_disks
from tests.sim.commands.sequences import FINISH, draw_disaster

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

#: Each with what it was chosen for.  The one that costs a host comes last.
_SEEDS = {
    1160: "protect;build web;prune_images other system;.*disaster release",
    1159: "promote;protect;build db;prune_images other system;.*disaster host db",
}
#: These only clear away what the simulator's earlier commands have left.
_PREPARATIONS = (FINISH, "free_placement")
_HOSTS = {2, 3}
_DISK_GIB = 16
#: Changes that are under ten seconds apart form one revision, and are undone together.
_REVISION_WINDOW_S = 11
_UPDATE = f"swarmd service update --quiet --no-resolve-image {BRIEFLY}"
_UNDO = "swarmd stack rollback --with-data --no-resolve-image app"


def import_image(swarm: RealSwarm, name: str) -> None:
    for number in swarm.numbers:
        swarm.lab.engine(swarm.host(number)).import_busybox(name)


class User:
    """Takes steps as the simulator's `WarnedUser` does."""

    def __init__(self, database: Database, ledger: Ledger, location: str) -> None:
        self._swarm = database.swarm
        self._database = database
        self._ledger = ledger
        self._location = location
        self._builds = itertools.count(1)
        self._last_step_at = time.perf_counter()

    def begin(self) -> None:
        """An earlier seed may have set rows aside, and pruned an image that no registry has."""
        self._ledger.clear()
        self._database.load_image()
        self._await_dry_run("no copy is in doubt", lambda said: "may not come back" not in said)

    def take(self, step: str) -> None:
        if step.startswith("swarmd "):
            self._type(step.replace("blog_{db}", "app_db"))
        else:
            name, *args = step.split()
            getattr(self, f"do_{name}")(*args)
        self._last_step_at = time.perf_counter()

    def _type(self, command: str, status: int = 0) -> str:
        printed = run_on(self._swarm, 1, command, status)
        print(f"$ {command}\n{printed}")  # noqa: T201 - pytest shows it after a failure
        return printed

    def _await_dry_run(self, what: str, is_so: Callable[[str], bool]) -> None:
        command = "swarmd protect --dry-run app"
        self._swarm.eventually(what, lambda: is_so(run_on(self._swarm, 1, command)))

    def _inspect_container(self, service: str) -> tuple[int, str]:
        """Return the host and the id of the image on which the service runs."""
        (task,) = self._swarm.settled(f"app_{service}", 1)
        inspect = ("inspect", "--format={{.Image}}", task.container_id)
        return task.place, self._swarm.engine_docker(task.place, *inspect).strip()

    def do_promote(self) -> None:
        self._type(f"swarmd node promote {self._swarm.host(2)} {self._swarm.host(3)}")

    def do_protect(self) -> None:
        print(self._database.protect(self._location, KEYS))  # noqa: T201

    def do_build(self, service: str) -> None:
        """The service gets an image that was built by hand on its host, as after a take-over."""
        number, base = self._inspect_container(service)
        container = self._swarm.engine_docker(number, "create", base).strip()
        tag = f"own-{service}:{next(self._builds)}"
        image = self._swarm.engine_docker(number, "commit", container, tag).strip()
        self._swarm.engine_docker(number, "rm", "--volumes", container)
        pin = f"node.hostname=={self._swarm.host(number)}"
        self._type(f"{_UPDATE} --image {image} --constraint-add {pin} app_{service}")
        self._type(f"{_UPDATE} --constraint-rm {pin} app_{service}")
        assert self._inspect_container(service) == (number, image)
        if service == "db":  # a prune before that would find nothing to take
            (other,) = _HOSTS - {number}
            inspect = ("image", "inspect", image)
            self._swarm.awaited(
                "the mirror has the image", lambda: self._swarm.engine_docker(other, *inspect)
            )

    def do_prune_images(self, which: str, how: str) -> None:
        """On the engine's own socket, where swarmd cannot step in."""
        home, _ = self._database.count_rows()
        (other,) = _HOSTS - {home}
        number = home if which == "home" else other
        print(self._swarm.engine_docker(number, how, "prune", "--all", "--force"))  # noqa: T201

    def do_disaster(self, *words: str) -> None:
        if words == ("host", "db"):
            check_death_of_home(self._database, self._ledger, self._last_step_at)
        else:
            assert words == ("release",)
            self._undo_release_and_undo()

    def _undo_release_and_undo(self) -> None:
        """The undo's question promises the data from before the release, and its end the way back."""
        ledger = self._ledger
        _, former_image = self._inspect_container("web")
        import_image(self._swarm, "web:2")
        time.sleep(_REVISION_WINDOW_S)
        released_at = time.perf_counter()
        self._type(f"{_UPDATE} --image web:2 app_web")
        assert self._inspect_container("web")[1] != former_image
        ledger.await_row()

        question = self._type(f"{_UNDO} </dev/null", 1)
        assert "all that was written to app_db since" in question
        undone_at = time.perf_counter()
        printed = self._type(f"{_UNDO} --yes")
        ledger.await_row()
        assert self._inspect_container("web")[1] == former_image
        assert ledger.list_missing(released_at) == set()
        assert ledger.list_missing(undone_at), "the writes since the release are still there"

        (way_back,) = find_commands(printed.partition("To undo this")[2])
        self._type(f"{way_back} --no-resolve-image --yes")
        ledger.await_row()
        assert self._inspect_container("web")[1] != former_image
        assert ledger.list_missing(undone_at) == set()


@pytest.fixture(scope="module")
def user(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("disasters")
    hosts.reset()
    with (
        cleaning_pools(hosts),
        thin_disks(hosts, _DISK_GIB),
        serve_bucket(hosts, folder, KEYS) as location,
    ):
        hosts.form(managers=1)
        import_image(hosts, "web:1")
        database = Database(hosts, folder)
        database.create(db=PUBLISHED, web={"image": "web:1", "command": SLEEP[1:]})
        with keep_ledger(database) as ledger:
            yield User(database, ledger, location)


@pytest.mark.parametrize("seed", _SEEDS)
def test_the_forecast_comes_true(user: User, seed: int) -> None:
    steps = [step for step in draw_disaster(seed) if step not in _PREPARATIONS]
    assert re.match(_SEEDS[seed], ";".join(steps)), "choose a seed that draws such steps"
    user.begin()
    for step in steps:
        user.take(step)
