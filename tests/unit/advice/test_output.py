"""What a newcomer reads while deploying a project."""

import importlib
import json
import re
from itertools import pairwise
from pathlib import Path

import click
import pytest

from swarmd.errors import PreconditionError
from swarmd.sim.fakes.volumes import SimVolumeFiles
from swarmd.volumes.take_over.copies import Copies
from tests.unit.advice.compose_blog import Blog
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow

SHOP = """
name: shop
services:
  proxy:
    image: caddy:2
    restart: unless-stopped
    ports: ["80:80", "443:443"]
    volumes: ["./Caddyfile:/etc/caddy/Caddyfile", "./static:/srv:ro", "certificates:/data"]
    depends_on: [web]
  web:
    image: shop:1
    container_name: shop-web
    command: gunicorn shop.wsgi
    environment: {DATABASE_URL: "postgres://shop@db/shop", DEBUG: "0", MAIL: "${SHOP_MAIL}"}
    volumes: ["./media:/app/media", /app/tmp]
    depends_on: [db, cache]
  db:
    image: postgres:17
    restart: always
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: secret}
    volumes: ["rows:/var/lib/postgresql/data", "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]
  cache:
    image: redis:7
volumes: {rows: , certificates: }
"""
FIRST_PLAN = """\
Project shop
  ./Caddyfile takes writes
    sent (1B): ./Caddyfile
  ./media is a data directory
    sent (1B): ./media/logo.png
  uploaded, and read-only: ./init.sql, ./static
  cache stays on one node, with /data
  db stays on one node, with rows
  proxy stays on one node, with certificates, ./Caddyfile
  web stays on one node, with /app/tmp, ./media
  starts empty: /data of cache, /var/lib/postgresql/data of db, /app/tmp of web, /data of proxy
  edits of mounted files arrive only with `up`
  writes to mounted folders stay in their volumes, and do not reach the project's folder
+ service cache: redis:7, on h1
+ service db: postgres:17, on h1
+ service proxy: caddy:2, port 443:443, port 80:80, on h1
+ service web: shop:1, on h1

4 to create. Tasks: 4 start. Nothing was done yet.
"""
JARGON = re.compile(r"slot|sticky|@unix|doubtful|\{\{|_file\.|labels\.swarmd", re.IGNORECASE)


class Screen:
    """Both streams of each command in their order.  No jargon may appear without --verbose."""

    def __init__(self, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
        self.site = site
        #: what the last command has printed, and when
        self.printed: list[tuple[float, str]] = []
        importlib.import_module("swarmd.cli.commands.stack.messages")  # it would keep the patch
        monkeypatch.setattr(click, "echo", self._echo)

    def _echo(self, text: str = "", *, nl: bool = True, **_: object) -> None:
        self.printed.append((self.site.swarm.loop.now, f"{text}\n" if nl else text))

    def run(self, command: str, status: int = 0) -> str:
        self.printed = []
        ran = self.site.user.run(self.site.swarm.first, f"swarmd {command}")
        text = "".join(text for _, text in self.printed) + ran.out + ran.err
        assert ran.code == status, text
        assert re.search("--verbose|--json", command) or not JARGON.search(text), text
        return text


def edit(old: str, new: str) -> None:
    file = Path("compose.yaml")
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def list_risks(text: str) -> list[str]:
    """They come before the plan, each once."""
    risks = text.partition("Project ")[0].splitlines()
    assert risks == re.findall("WARNING: .*", text) == list(dict.fromkeys(risks))
    return risks


def check_progress(text: str) -> None:
    rows = re.findall(r"^\w+  +\S.*", text, re.MULTILINE)
    assert rows, text
    for name in {row.split()[0] for row in rows}:
        own = [row for row in rows if row.split()[0] == name]
        assert all(row != before for before, row in pairwise(own)), text


@pytest.fixture
def screen(site: Site, monkeypatch: pytest.MonkeyPatch) -> Screen:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    for name in ("Caddyfile", "static/a.css", "static/b.js", "media/logo.png", "init.sql"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text("x")
    Path("compose.yaml").write_text(SHOP)
    for machine in site.world.machines:
        machine.engine.missed_events = 0
    return Screen(site, monkeypatch)


def test_a_first_plan_is_short_and_verbose_has_the_rest(screen: Screen) -> None:
    plan = screen.run("up --dry-run", 2)
    verbose = screen.run("up --dry-run --verbose", 2)
    (unset,) = list_risks(plan)
    assert "SHOP_MAIL" in unset
    assert plan.endswith(FIRST_PLAN)
    assert len(plan.splitlines()) <= 30
    assert list_risks(verbose) == [unset]
    for text in ("swarmd.sticky: yes", "waits up to 30m", "shop_dir.media", "./static/b.js"):
        assert text in verbose


def test_a_release_and_its_rollback_are_told_in_the_words_of_the_file(screen: Screen) -> None:
    first = screen.run("up")
    edit("shop:1", "shop:2")
    edit("redis:7", "redis:7\n    ports: ['81:81']")
    edit("[db, cache]", "[db]")
    Path("static/a.css").write_text("new")
    plan = screen.run("up --dry-run", 2)
    assert "~ service web\n  ~ image: shop:1 → shop:2\n  ~ depends_on: cache:started, db" in plan
    assert "  ~ file a.css: " in plan
    second = screen.run("up")
    back = screen.run("stack rollback --dry-run shop", 2)
    assert "~ service web\n  ~ image: shop:2 → shop:1\n" in back
    assert "web has started the new image shop:2 on ./media, and" in back
    assert "Updating file a.css\n" in second
    listed = screen.run("stack rollback --dry-run --json shop", 2)
    warning, _, rest = listed.partition("\n")
    assert "may have migrated that data" in warning
    of_files, document = re.split(r"(?m)^(?=\[)", rest, maxsplit=1)
    assert "the files of shop still name shop:2" in of_files
    assert "shop_web" in [found["Name"] for found in json.loads(document)]
    assert "deploy.labels.swarmd.port-wait" in listed
    for text in (first, second, screen.run("stack rollback shop")):
        check_progress(text)
        assert "shop_" not in text + plan + back
    assert "shop_web.1 " in screen.run("ps")
    assert "shop_web " in screen.run("service ls")
    for text in (first, screen.run("status")):
        assert "has no backup. To protect it: swarmd protect shop --backup-to" in text
    assert "a.css" in screen.run("stack history shop")
    removal = screen.run("down --volumes")
    assert ("Removing service web\n" in removal, "..sent" in removal) == (True, False)


def test_no_risk_to_data_needs_verbose(screen: Screen) -> None:
    edit("    restart:", "    deploy: {labels: {swarmd.backup: '@daily'}}\n    restart:")
    (of_leader,) = (risk for risk in list_risks(screen.run("up -d")) if "backup" in risk)
    assert of_leader.startswith("WARNING: db, proxy: ")
    edit("{swarmd.backup: '@daily'}", "{}")
    edit("rows", "renamed")
    edit("redis:7", "redis:7\n    volumes: [./export:/data]")
    verbose = list_risks(screen.run("up --dry-run --verbose", 2))
    text = screen.run("up -d")
    assert list_risks(text) == [re.sub(r"shop_(db|proxy|cache)\b", r"\1", r) for r in verbose]
    for risk in (
        "no service mounts volume shop_rows of db any more",
        "./export takes the place of volume shop_at.cache.data",
        "The host will not share its files in ./export",
        "db starts empty at /var/lib/postgresql/data",
    ):
        assert risk in text


@pytest.mark.parametrize("keys", ["", "restart: always", "restart: 'no'", "ports: ['81:81']"])
def test_a_first_crash_shows_its_log_soon(screen: Screen, keys: str) -> None:
    services = f"db: {{image: busybox}}, web: {{image: broken, depends_on: [db], {keys}}}"
    Path("compose.yaml").write_text(f"name: shop\nservices: {{{services}}}")
    began = screen.site.swarm.loop.now
    check_progress(screen.run("up", 1))
    assert next(at for at, text in screen.printed if "| it is broken" in text) - began < 15
    assert "CRITICAL" in screen.run("status", 1)


def test_a_take_over_is_brief_and_its_count_only_grows(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = Blog(site, monkeypatch)
    counts = list[int]()
    update = Copies._update_progress

    def record(copies: Copies, offset: int, done: int) -> None:
        update(copies, offset, done)
        counts.append(copies.done_bytes)

    monkeypatch.setattr(Copies, "_update_progress", record)
    screen = Screen(site, monkeypatch)
    text = screen.run("up --take-over")
    blog.check_is_taken_over()
    assert (list_risks(text), "writes to mounted folders stay" in text) == ([], True)
    assert "  db stays on h2, with /cache, ./media, rows\n" in text
    assert counts == sorted(counts)
    assert counts[0] < counts[-1]
    assert "swarmd down -p blog --hand-back" in screen.run("down")


@pytest.fixture
def mirrored(site: Site, monkeypatch: pytest.MonkeyPatch) -> Screen:
    """A database runs outside the pool, and its file has just got a mirror."""
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    first, second, _ = site.world.machines
    first.engine.has_pool = second.engine.has_pool = True
    site.join(second, first, "worker")
    db = "{image: busybox, volumes: ['rows:/rows'], deploy: {}}"
    Path("compose.yaml").write_text(f"name: shop\nservices: {{db: {db}}}\nvolumes: {{rows: }}")
    screen = Screen(site, monkeypatch)
    screen.run("up")
    edit("deploy: {}", "deploy: {labels: {swarmd.mirror: 10s}}")
    return screen


def test_up_waits_for_the_move_into_the_pool(mirrored: Screen) -> None:
    before = mirrored.run("ps -q")
    text = mirrored.run("up")
    assert "db stops once" in list_risks(text)[0]
    assert "Moving the data of db.1 into the pool" in text
    after = mirrored.run("ps -q --status running")
    mirrored.site.user.wait(120)
    assert before != after == mirrored.run("ps -q")
    assert "Nothing is wrong" in mirrored.run("status")
    assert "pool" not in mirrored.run("up")


def test_the_planned_move_is_never_critical(mirrored: Screen) -> None:
    before = mirrored.run("ps -q")
    assert "Moving" not in mirrored.run("up --detach")
    view = mirrored.site.swarm.first.daemon.view
    mirrored.site.user.wait_until(lambda: bool(view().open_operations()), 150)
    for _ in range(150):
        assert "replicas" not in mirrored.run("status")
        if mirrored.run("ps -q --status running") not in ("", before):
            return
        mirrored.site.user.wait(0.2)
    pytest.fail("the move has not ended")


def test_a_move_that_is_still_due_is_no_success(mirrored: Screen) -> None:
    assert "has yet to stop" in mirrored.run("up --timeout 20s", 1)


def test_a_failed_move_is_no_success(mirrored: Screen, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object, **_keys: object) -> None:
        raise PreconditionError("the disk is full")

    monkeypatch.setattr(SimVolumeFiles, "copy", fail)
    assert re.search("has no mirror.*the disk is full", mirrored.run("up", 1))


def test_a_dead_host_is_told_without_jargon(mirrored: Screen) -> None:
    mirrored.site.user.run(mirrored.site.swarm.first, "swarmd volume move shop_db.1 h2")
    mirrored.site.lose(mirrored.site.world.machines[1])
    mirrored.site.user.wait(10)
    assert "h2 is down" in mirrored.run("status", 1)
    assert "h2" in mirrored.run("ps")
    assert "h2" in mirrored.run("up", 1)
