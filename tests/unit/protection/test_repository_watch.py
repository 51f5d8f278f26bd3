"""The swarm notices by itself that its backups can no longer be read."""

import asyncio
import itertools
import os

import pytest

from swarmd.errors import ProgramError
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.volumes import repository_watch
from swarmd.volumes.repository import find_repository_failures, find_secret_name
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.slow

BUCKET = PROTECT.split()[-1]
NOTICE_S = 60
BUCKET_INTERVAL_S = repository_watch._BUCKET_INTERVAL_S


@pytest.fixture(autouse=True)
def _probe_as_often_as_a_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repository_watch, "_BUCKET_INTERVAL_S", 0)


@pytest.fixture
def alone(one_host: Blog) -> Blog:
    """The project is protected on the swarm's only host, and its first trial and prune are over."""
    one_host.up(db=DB, web=WEB)
    one_host.write("db", "data", "a row")
    one_host.run(PROTECT)
    one_host.user.wait(90)
    assert "Nothing is wrong" in one_host.run("swarmd status")
    return one_host


def test_revoked_keys_end_the_promise_until_the_advice_is_followed(blog: Blog) -> None:
    blog.run(PROTECT)
    blog.run("swarmd service update --mirror '' blog_db")
    blog.user.wait(90)
    assert (
        "may not come back" not in blog.user.run(blog.swarm.first, "swarmd whatif --any-down").out
    )

    blog.world.storage.revoke_keys()
    blog.user.wait(NOTICE_S)
    status = blog.run("swarmd status", 1)
    assert "the bucket refuses the swarm's keys" in status
    assert not any(operation.failure for operation in blog.view.operations().values())
    said = blog.user.run(blog.swarm.first, "swarmd protect --dry-run").out
    assert "may not come back, because the bucket refuses the swarm's keys" in said

    advice = PROTECT.replace(" --yes", "")
    assert f"next: {advice}" in status
    os.environ.update(blog.world.storage.issue_keys())  # `one_host` restores these variables
    blog.run(f"{advice} --yes")
    assert "refuses" not in blog.user.run(blog.swarm.first, "swarmd status").out
    blog.user.wait(NOTICE_S)
    assert blog.view.cluster.repository_failures is None


def test_a_vanished_location_is_named_until_each_backup_is_made_anew(alone: Blog) -> None:
    blog = alone
    blog.world.storage.passwords.clear()
    blog.world.storage.snapshots.clear()
    blog.user.wait(NOTICE_S)
    status = blog.run("swarmd status", 1)
    assert "the swarm's backups cannot be opened" in status
    assert f"there is no repository at {BUCKET}/swarm" in status

    secret = find_secret_name(blog.view)
    blog.run(f"swarmd swarm update --backup-to {BUCKET} --backup-secret {secret}")
    blog.user.wait(NOTICE_S)
    status = blog.run("swarmd status", 1)
    assert "the backups of blog_db cannot be opened" in status
    assert "gone for good: swarmd volume backup blog_db" in status
    blog.run("swarmd volume backup blog_db")
    blog.user.wait(NOTICE_S)
    assert "Nothing is wrong" in blog.run("swarmd status")
    assert blog.world.storage.snapshots[f"{BUCKET}/swarm"]


def test_probes_are_few_and_only_news_is_written(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = alone
    storage = alone.world.storage
    probe = SimArchive.probe
    passwords_tried = []

    async def count(archive, repository, *, tries_password):
        passwords_tried.append(tries_password)
        await probe(archive, repository, tries_password=tries_password)

    monkeypatch.setattr(SimArchive, "probe", count)
    version = blog.view.cluster.meta.version
    for _ in range(6):  # one of these outages meets a probe
        storage.is_reachable = False
        blog.user.wait(10)
        storage.is_reachable = True
        blog.user.wait(25)
    assert blog.view.cluster.meta.version == version
    assert 14 < len(passwords_tried) < 24
    assert not any(passwords_tried)

    numbers = itertools.count()

    async def refuse(*_, **__):
        raise ProgramError(f"request {next(numbers)} has failed")

    monkeypatch.setattr(SimArchive, "probe", refuse)
    blog.user.wait(NOTICE_S)
    assert find_repository_failures(blog.view)
    version = blog.view.cluster.meta.version
    blog.user.wait(NOTICE_S)
    assert blog.view.cluster.meta.version == version

    blog.run("swarmd swarm update --backup-to ''")
    monkeypatch.setattr(SimArchive, "probe", count)
    passwords_tried.clear()
    blog.user.wait(NOTICE_S)
    assert not passwords_tried
    assert blog.view.cluster.repository_failures is None


def test_a_healthy_bucket_is_probed_every_ten_minutes(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repository_watch, "_BUCKET_INTERVAL_S", BUCKET_INTERVAL_S)
    alone.user.wait(NOTICE_S)
    alone.world.storage.revoke_keys()
    alone.user.wait(480)
    assert not find_repository_failures(alone.view)
    alone.user.wait(180)
    assert find_repository_failures(alone.view)


def test_a_storage_that_hangs_and_a_changed_password_are_noticed(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = alone
    with monkeypatch.context() as patch:
        patch.setattr(SimArchive, "probe", lambda *_, **__: asyncio.sleep(3600))
        blog.user.wait(91)
        assert "does not answer" in blog.run("swarmd status", 1)
    blog.user.wait(NOTICE_S + 1)
    assert "Nothing is wrong" in blog.run("swarmd status")

    blog.world.storage.passwords[f"{BUCKET}/swarm"] = "another password"
    blog.user.wait_until(lambda: bool(find_repository_failures(blog.view)), 660)
    blog.user.wait(NOTICE_S)
    assert "the password does not open" in blog.run("swarmd status", 1)
