"""One command protects all of a project's data, and the protection outlasts its changes."""

import re
from types import SimpleNamespace

import pytest

from swarmd.cli.commands import rebuild
from swarmd.deploy import protect
from swarmd.model.settings import BACKUP
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR, PROTECTED, SHARED_HOME
from swarmd.ports.meters import DiskSpace
from swarmd.sim.fakes.meters import IdleMeters
from swarmd.sim.fakes.volumes import SimArchive
from tests.unit.advice.helpers.chores import judge
from tests.unit.protection.conftest import DB, PROTECT, UP, WEB, Blog

pytestmark = pytest.mark.slow

SETTINGS = {BACKUP, MIRROR, FAILOVER_MAX_LOSS}


def list_specs(blog: Blog) -> dict[str, object]:
    return {service.name: blog.view.spec(service) for service in blog.view.services().values()}


def test_files_and_database_return_together_from_a_dead_host(blog: Blog) -> None:
    said = blog.run(PROTECT)
    assert "Move web from h3 to h2." in said
    assert "If h2 dies, another host starts db and web after about 30s" in said
    assert "--floating-address" in said.partition("Still exposed:")[2]
    assert not re.search("slot|sticky|blog_", said)
    (file,) = blog.folder.glob("swarmd/backups-*.env")
    assert str(file) in said
    assert file.stat().st_mode & 0o777 == 0o600
    assert re.search("PASSWORD=(.{64})", file.read_text())[1] not in said
    assert "snapshot" in blog.run("swarmd volume backups web")

    specs = list_specs(blog)
    assert blog.run("swarmd protect").startswith("If h2 dies")
    blog.run(PROTECT)
    blog.run(UP)
    blog.run(f"{UP} --no-deps web")
    assert list_specs(blog) == specs
    assert "leave out --backup-to" in blog.run("swarmd protect -y --backup-to /other", 1)
    blog.survive()


def test_later_volumes_are_covered(blog: Blog) -> None:
    blog.run(PROTECT)
    blog.up(db=DB, web=WEB, cache={"volumes": ["more:/more"]})
    blog.write("cache", "more", "an entry")
    blog.user.wait(120)
    status = blog.user.run(blog.swarm.first, "swarmd status").out
    assert "its last backup lacks volume blog_more" in status
    blog.run(status.partition("ahead of its schedule: ")[2].partition("\n")[0])
    blog.survive()
    assert "an entry" in blog.read("cache", "more")


def test_a_later_service_that_must_run_elsewhere_gets_its_own_copies(blog: Blog) -> None:
    blog.run(PROTECT)
    deploy = {"placement": {"constraints": ["node.hostname!=h2"]}}
    blog.up(db=DB, web=WEB, cache={"volumes": ["more:/more"], "deploy": deploy})
    assert blog.labels("cache").keys() >= SETTINGS
    assert blog.labels("cache")[SHARED_HOME] == "blog_cache"


@pytest.mark.parametrize("change", ["down", "rename", "rollback", "stop"])
def test_the_protection_outlasts(blog: Blog, change: str) -> None:
    blog.run(PROTECT)
    name = "sql" if change == "rename" else "db"
    if change == "rollback":
        blog.up(db=DB, web=WEB | {"environment": ["A=1"]})
        blog.run("swarmd stack rollback --no-resolve-image blog 1")
    else:
        blog.run("swarmd down" if change == "down" else "swarmd stop")
        blog.up(**{name: DB, "web": WEB | {"depends_on": [name]}})
    assert "snapshot" in blog.run("swarmd volume backups web")
    blog.survive(name)


def test_off_keeps_the_data_and_the_settings_of_the_files(one_host: Blog) -> None:
    blog = one_host
    blog.grow()
    blog.deploy(web=WEB | {"deploy": {"labels": {BACKUP: "@weekly"}}})
    blog.run(PROTECT)
    assert blog.labels("web").keys() >= SETTINGS
    assert "--yes" in blog.run("swarmd protect --off", 1)
    for command in (
        "swarmd protect --off -y",
        UP,
        "swarmd stack rollback --no-resolve-image blog 2",
    ):
        blog.run(command)
        assert blog.labels("web").keys() & {*SETTINGS, PROTECTED} == {BACKUP}
        assert blog.labels("web")[BACKUP] == "@weekly"
        assert "a row" in blog.read("db", "data")
    blog.run("swarmd protect -y")
    blog.survive()


def test_one_host_gets_backups_and_more_hosts_get_the_rest(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB, web=WEB, idle={})
    blog.run("swarmd stop idle")
    assert "--backup-to" in blog.run("swarmd protect -y", 1)
    said = blog.run(PROTECT)
    assert "each backup stops db and web" in said
    assert "There is only one host" in said
    assert not blog.swarm.first.engine.has_pool
    assert blog.view.service_named("blog_idle").is_stopped
    blog.grow("worker")
    assert "needs three managers" in blog.run("swarmd protect -y")
    assert FAILOVER_MAX_LOSS not in blog.labels("db")
    blog.run("swarmd node promote h2 h3")
    blog.user.wait(20)
    assert "another host starts db and web" in blog.run("swarmd protect -y")
    blog.run("swarmd node demote h3")
    blog.user.wait(20)
    assert "A manager's death stops db and web" in blog.run("swarmd protect -y")


def test_a_promoted_node_without_a_vote_does_not_turn_the_fail_over_on(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB, web=WEB)
    blog.grow("worker")
    blog.lose(blog.world.machines[2])
    blog.run("swarmd node promote h2 h3")
    blog.user.wait(20)
    assert "needs three managers" in blog.run(PROTECT)
    assert FAILOVER_MAX_LOSS not in blog.labels("db")


def test_a_hosts_folder_is_named_and_costs_the_others_nothing(one_host: Blog) -> None:
    blog = one_host
    blog.grow()
    blog.deploy(
        db=DB | {"volumes": [*DB["volumes"], "/etc/localtime:/etc/localtime"]},
        web=WEB | {"volumes": ["files:/files", "/srv/scans:/scans"]},
    )
    said = blog.run("swarmd protect -y")
    assert "another host starts db after" in said
    assert "/scans of web (/srv/scans) has no copy" in said
    assert "There is no backup" in said
    blog.run(UP)
    assert FAILOVER_MAX_LOSS not in blog.labels("web")


def test_each_refusal_comes_before_any_change(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    async def measure_full_disk(_meters: object, _path: str) -> DiskSpace:
        return DiskSpace(used_bytes=8 << 30, total_bytes=10 << 30)

    specs = list_specs(blog)
    assert "add --yes" in blog.run(PROTECT.replace("--yes", ""), 1)
    assert "raise --pool-size" in blog.run(f"{PROTECT} --pool-size 1M", 1)
    assert "HOST=/dev/NAME" in blog.run(f"{PROTECT} --pool-device sdb", 1)
    assert "run `swarmd up` first" in blog.run(f"{PROTECT} -p shop", 1)
    assert "To make the copies: swarmd protect blog" in blog.run("swarmd protect --trial", 1)
    with monkeypatch.context() as patch:
        patch.setattr(IdleMeters, "disk", measure_full_disk)
        assert "--pool-device h2=DEVICE" in blog.run(PROTECT, 1)
        patch.setattr(blog.world.storage, "is_reachable", False)
        assert "cannot be reached" in blog.run(PROTECT, 1)
        patch.delenv("AWS_ACCESS_KEY_ID")
        assert "export AWS_ACCESS_KEY_ID" in blog.run(PROTECT, 1)
        patch.setattr("swarmd.client.http.Client.is_limited", lambda _: True)
        assert "ask an administrator" in blog.run(PROTECT, 1)
    assert list_specs(blog) == specs
    assert not any(machine.engine.has_pool for machine in blog.world.machines)
    assert not blog.view.secrets()
    assert not list(blog.folder.glob("swarmd/backups-*"))
    assert "since the last backup" in blog.run(f"{PROTECT} --pool-size 0")
    assert not any(machine.engine.has_pool for machine in blog.world.machines)


def test_an_interrupted_run_is_finished_by_the_next(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each run ends after the first of its changes."""
    post = protect.Client.post
    passwords = set()
    seen = []

    def post_and_die(client, target, body=None, *args):
        answer = post(client, target, body, *args)
        if not target.endswith("/plan") and (target, body) not in seen:
            seen.append((target, body))
            raise KeyboardInterrupt
        return answer

    monkeypatch.setattr(protect.Client, "post", post_and_die)
    while (ran := blog.user.run(blog.swarm.first, PROTECT)).code:
        assert ran.code == 130, ran
        passwords |= {file.read_text() for file in blog.folder.glob("swarmd/backups-*")}
    assert len(seen) > 7
    assert len(passwords) == len(blog.view.secrets()) == 1
    blog.survive()


def test_with_one_manager_the_named_command_brings_the_data_back(one_host: Blog) -> None:
    blog = one_host
    blog.grow("worker")
    blog.deploy()
    (outcome,) = re.findall("If h2 dies.*", blog.run("swarmd protect -y"))
    blog.lose(blog.find_host("db"))
    blog.user.follow(blog.swarm.first, outcome)
    assert "a row" in blog.read("db", "data")
    assert "an upload" in blog.read("web", "files")


def test_the_password_file_rebuilds_the_only_host(
    one_host: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = one_host
    blog.up(db=DB, web=WEB)
    blog.write("db", "data", "a row")
    (outcome,) = re.findall("If h1 dies.*", blog.run(PROTECT))
    old, new, _ = blog.world.machines
    blog.stop(old, power=True)
    archive = SimArchive(new.engine, lambda: True, blog.world.storage)
    monkeypatch.setattr(rebuild, "Restic", lambda: archive)
    monkeypatch.setattr(rebuild, "asyncio", SimpleNamespace(run=blog.swarm.loop.run_until_complete))
    (file,) = blog.folder.glob("swarmd/backups-*.env")
    blog.user.follow(new, outcome, LOCATION=PROTECT.split()[-1], FILE=str(file))
    assert "a row" in new.engine.directories[new.engine.locate("blog_data")]


def test_an_earlier_backup_does_not_pass_for_the_first(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB, web=WEB)
    blog.run(PROTECT)
    blog.run("swarmd protect --off -y")
    blog.write("db", "data", "a later row")
    blog.run("swarmd protect -y")
    assert "a later row" in str(blog.world.storage.contents)
    blog.run("swarmd down --volumes")
    blog.run(UP)
    assert judge()[0] == "unsaved"
    assert "--allow-empty" in blog.run("swarmd protect -y", 1)


def test_it_waits_for_managers_that_were_just_promoted(one_host: Blog) -> None:
    blog = one_host
    blog.grow("worker")
    blog.deploy()
    blog.run("swarmd node promote h2 h3")
    assert "another host starts" in blog.run(PROTECT)
