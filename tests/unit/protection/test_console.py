"""The console protects a project, and its edits keep that."""

from types import SimpleNamespace

import pytest

from swarmd.cli.commands import rebuild
from swarmd.errors import SwarmError
from swarmd.model.storage.credentials import read_credentials
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.volumes.repository import find_credentials, location_of
from tests.advice import find_commands
from tests.unit.advice.helpers.chores import do, judge, plan
from tests.unit.protection.conftest import DB, PROTECT, Blog

pytestmark = pytest.mark.slow

BUCKET = {
    "location": "s3:https://127.0.0.1:1/bucket",
    "password": "0123456789abcdef" * 4,
    "key_id": "an id",
    "secret_key": "a key",
}


def test_the_mark_is_green_only_with_a_backup_and_a_fail_over(blog: Blog) -> None:
    assert "makes no backups" in do(blog, "protect")["risks"][0]
    assert judge() == ("unsaved", "it has no backup")
    blog.run(PROTECT)
    assert judge() == ("protected", "")
    assert not [d for d in plan("edit")["differences"] if "swarmd.mirror" in str(d["Fields"])]
    do(blog, "unprotect")
    assert judge() == ("ageing", "no further backup is scheduled")


def test_the_first_repository_opens_with_the_file_of_its_plan(blog: Blog) -> None:
    blog.user.turn_to(blog.swarm.first)
    shown = plan("protect", repository=BUCKET)
    assert "$AWS" not in str(shown["lines"])
    assert (location_of(blog.view), list(blog.view.secrets())) == ("", [])
    with pytest.raises(SwarmError, match="since this plan"):
        plan("protect", repository=BUCKET | {"password": "x" * 20}, version=shown["version"])
    plan("protect", repository=BUCKET, version=shown["version"])
    blog.user.wait(30)
    assert judge() == ("protected", "")
    downloaded = read_credentials(shown["rebuildFile"]["text"].encode(), "the file")
    assert downloaded == find_credentials(blog.view, blog.swarm.first.daemon._ports.crypto)
    assert downloaded["AWS_SECRET_ACCESS_KEY"] == "a key"
    with pytest.raises(SwarmError, match="has a repository by now"):
        plan("protect", repository=BUCKET)


def test_backups_alone_need_no_pool(blog: Blog) -> None:
    shown = do(blog, "protect", repository=BUCKET, is_without_pools=True)
    assert "pool" not in str([shown["lines"], shown["costs"]])
    assert (judge()[0], list(blog.view.mirrors())) == ("saved", [])


def test_the_downloaded_file_rebuilds_the_swarm(
    one_host: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = one_host
    blog.up(db=DB)
    blog.write("db", "data", "a row")
    file = blog.folder / "downloaded.env"
    file.write_text(do(blog, "protect", repository=BUCKET)["rebuildFile"]["text"])
    blog.stop(blog.swarm.first, power=True)
    new = blog.swarm.first = blog.world.machines[1]
    new.engine.images.add("mariadb")
    archive = SimArchive(new.engine, lambda: True, blog.world.storage)
    monkeypatch.setattr(rebuild, "Restic", lambda: archive)
    monkeypatch.setattr(rebuild, "asyncio", SimpleNamespace(run=blog.swarm.loop.run_until_complete))
    blog.run(f"swarmd restore --from {BUCKET['location']} --secret-file {file} --nodes 1")
    assert "a row" in blog.read("db", "data")


def test_a_backup_of_removed_volumes_is_named_until_it_is_restored(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB)
    blog.write("db", "data", "a row")
    blog.run(PROTECT)
    blog.run("swarmd down")
    assert "last backup" not in blog.up(db=DB)
    blog.run("swarmd down --volumes --yes")
    hint = "before its present volumes, and no further one is scheduled"
    assert hint in blog.up(db=DB)
    blog.user.wait(90)
    assert judge() == ("unsaved", "its last backup may be of earlier volumes")
    status = blog.run("swarmd status")
    assert "Nothing is wrong" not in status
    restore, protect, *_ = find_commands(status.partition(hint)[2])
    blog.run(restore)
    assert "a row" in blog.read("db", "data")
    assert hint not in blog.run("swarmd status")
    assert judge() == ("ageing", "no further backup is scheduled")
    blog.run(f"{protect} --yes")
    assert judge()[0] == "saved"


def test_volumes_that_were_removed_on_purpose_end_the_problem_with_a_backup(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB)
    blog.write("db", "data", "a row")
    blog.run(PROTECT)
    blog.run("swarmd down --volumes --yes")
    said = blog.up(db=DB)
    blog.user.wait(90)
    title = "blog_db.1 may lack the data of its last backup"
    _, _, keep, *_ = find_commands(blog.run("swarmd status").partition(title)[2])
    assert keep in find_commands(said)
    blog.run(keep)
    assert "Nothing is wrong" in blog.run("swarmd status")
    assert "last backup" not in blog.up(db=DB)
