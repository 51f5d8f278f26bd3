"""The guide's commands, typed on simulated hosts that run its example."""

import re
import shlex
from pathlib import Path

import pytest

from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from tests import guide
from tests.unit.advice.compose_blog import ID, Blog
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow

#: These need ssh, a browser or a kernel.  tests/real/install and tests/real/console run them.
NOT_SIMULATED = re.compile(r"swarmd (node (add|upgrade|reboot)|swarm hand-back|doctor|console)\b")
HAND_BACK = ("leave", "Return a project to Compose")
#: tests/real/stacks/test_wordpress.py follows move-in.md, and tests/unit/protection protect.md.
PAGES = sorted({page.stem for page in guide.GUIDE.glob("*.md")} - {"move-in", "protect"})
SECTIONS = [
    (page, heading)
    for page in PAGES
    for heading, text in guide.read_sections(page).items()
    if (page, heading) not in (*guide.ON_REAL_HOSTS, guide.REBUILD, HAND_BACK)
    and not all(NOT_SIMULATED.match(command) for _, command, _ in guide.find_steps(text))
]


def follow(site: Site, page: str, heading: str) -> None:
    for number, command, shown in guide.find_steps(guide.read_sections(page)[heading]):
        if NOT_SIMULATED.match(command):
            continue
        typed = re.sub(r"\bhost(\d)\b", r"h\1", shlex.join(shlex.split(command, comments=True)))
        typed = re.sub(r"\w+://", "json://", typed)  # the only receivers that are simulated
        typed = typed.replace("192.0.2.10", "10.77.0.200")
        ran = site.user.run(site.world.machines[number - 1], typed)
        assert ran.code == guide.expect_status(command), (command, ran)
        assert guide.list_missing_lines(shown, ran.out) == [], (command, ran)
        site.user.wait(2)


def save_file(name: str, page: str, heading: str) -> None:
    Path(name).write_text(guide.find_yaml(guide.read_sections(page)[heading]))


@pytest.mark.parametrize(("page", "heading"), SECTIONS)
def test_a_section_works_and_leaves_the_example_running(
    site: Site, monkeypatch: pytest.MonkeyPatch, page: str, heading: str
) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    first, *others = site.world.machines
    save_file("compose.yaml", "deploy", "Start a project")
    save_file("compose.override.yaml", "domain", "Add a route")
    save_file("shop.yml", "swarm-commands", "Deploy a stack file")
    Path("passphrase").write_text("twelve characters or more")
    site.user.ok(first, "swarmd up")
    for machine in others:
        site.join(machine, first, "manager")
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), first))
    site.user.ok(first, "swarmd volume backup notes")
    site.user.wait(5)

    follow(site, page, heading)

    replicas = site.user.ok(first, "swarmd stack services --format {{.Replicas}} hello")
    assert re.fullmatch(r"1/1\n([35])/\1\n", replicas)


def test_the_hand_back_starts_compose_again(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    blog = Blog(site, monkeypatch)
    blog.take_over()
    follow(site, *HAND_BACK)
    assert blog.engine.containers[ID].status == "running"
