"""A bucket's keys change, and the backups and the file for a rebuild follow."""

import os
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarmd.cli.commands import rebuild
from swarmd.client.http import Client
from swarmd.errors import ProgramError
from swarmd.model.storage.credentials import LASTING_KEYS, PASSWORD, read_credentials
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.volumes.repository import find_credentials
from tests.advice import find_commands
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.slow

BUCKET = PROTECT.split()[-1]


@pytest.fixture
def alone(one_host: Blog) -> Blog:
    """The project is protected on the swarm's only host."""
    one_host.up(db=DB, web=WEB)
    one_host.write("db", "data", "a row")
    one_host.run(PROTECT)
    return one_host


def export(keys: Mapping[str, str]) -> Mapping[str, str]:
    """The fixture `one_host` restores these variables."""
    os.environ.update(keys)
    return keys


def read_stored(blog: Blog) -> dict[str, str]:
    return find_credentials(blog.view, blog.swarm.first.daemon._ports.crypto)


def locate_file(blog: Blog) -> Path:
    (file,) = blog.folder.glob("swarmd/backups-*.env")
    return file


def read_file(blog: Blog) -> dict[str, str]:
    return read_credentials(locate_file(blog).read_bytes(), "the file")


def list_secrets(blog: Blog) -> set[str]:
    return {secret.spec.name for secret in blog.view.secrets().values()}


def lose_all(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> str:
    """Returns the command that rebuilds the swarm on the next host."""
    blog.stop(blog.swarm.first, power=True)
    new = blog.swarm.first = blog.world.machines[1]
    archive = SimArchive(new.engine, lambda: True, blog.world.storage)
    monkeypatch.setattr(rebuild, "Restic", lambda: archive)
    monkeypatch.setattr(rebuild, "asyncio", SimpleNamespace(run=blog.swarm.loop.run_until_complete))
    return f"swarmd restore --from {BUCKET} --secret-file {locate_file(blog)} --nodes 1"


def test_the_advice_for_revoked_keys_mends_the_backups_and_the_rebuild(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = alone
    password = read_file(blog)[PASSWORD]
    blog.world.storage.revoke_keys()
    keys = export(blog.world.storage.issue_keys())
    blog.write("db", "data", "a later row")
    advice = PROTECT.replace(" --yes", "")
    for failing in ("volume restore --trial db", "volume backup db", "volume backups db"):
        assert advice in find_commands(blog.run(f"swarmd {failing}", 1))
    assert find_commands(blog.run("swarmd protect", 1)) == [advice]
    status = blog.run("swarmd status", 1)
    assert status.count(f"next: {advice}") == status.count("next: ") >= 2, "the backup and a prune"

    monkeypatch.chdir(blog.folder)
    said = blog.run(f"{advice} --yes")
    assert "the key …ey-1 in $AWS_ACCESS_KEY_ID, and use it in place of … key" in said
    assert password not in said
    assert "secret-1" not in said
    assert read_file(blog) == read_stored(blog) == {PASSWORD: password, **keys}
    assert locate_file(blog).stat().st_mode & 0o777 == 0o600
    assert len(list_secrets(blog)) == 1
    assert "name a stack or a service" in blog.run(PROTECT, 1)
    blog.user.wait(60)
    assert "Nothing is wrong" in blog.run("swarmd status")

    assert "did not open" not in blog.run(lose_all(blog, monkeypatch))
    assert "a later row" in blog.read("db", "data")


def test_a_state_with_revoked_keys_gets_those_of_the_file(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = alone
    blog.world.storage.revoke_keys()
    restore = lose_all(blog, monkeypatch)
    assert f"into {locate_file(blog)}, and keep its password" in blog.run(restore, 1)
    with locate_file(blog).open("a") as file:
        file.writelines(f"{name}={key}\n" for name, key in blog.world.storage.issue_keys().items())
    assert "it now has those of" in blog.run(restore)
    assert "a row" in blog.read("db", "data")
    assert read_stored(blog) == read_file(blog)


def test_a_rebuild_with_other_keys_leaves_working_ones(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = read_stored(alone)
    with locate_file(alone).open("a") as file:
        file.writelines(f"{name}={key}\n" for name, key in alone.world.storage.issue_keys().items())
    alone.run(lose_all(alone, monkeypatch))
    assert read_stored(alone) == before


def test_keys_that_are_not_meant_or_do_not_work_change_nothing(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = alone
    storage = alone.world.storage
    before = read_stored(blog)
    storage.revoke_keys(keep={name: before[name] for name in LASTING_KEYS})
    keys = export(storage.issue_keys())
    blog.run("swarmd protect --yes")
    assert "To renew the keys, add --yes" in blog.run(PROTECT.replace("--yes", ""), 1)
    assert "leave out --backup-to" in blog.run(f"{PROTECT}/other", 1)
    with monkeypatch.context() as patch:
        patch.setenv("AWS_SESSION_TOKEN", "a token")
        assert "needs lasting keys" in blog.run(PROTECT, 1)
    obstacle = locate_file(blog).with_suffix(".new")
    obstacle.mkdir()
    assert "could not save" in blog.run(PROTECT, 1)
    obstacle.rmdir()
    storage.read_only_keys.add(keys["AWS_ACCESS_KEY_ID"])
    assert "the new keys do not work" in blog.run(PROTECT, 1)
    export({"AWS_ACCESS_KEY_ID": "another account"})
    assert "The swarm keeps its keys" in blog.run(PROTECT, 1)
    assert read_file(blog) == read_stored(blog) == before


def test_another_machine_gets_the_password_and_the_history_says_so(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog = alone
    password = read_file(blog)[PASSWORD]
    (secret,) = list_secrets(blog)
    with monkeypatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(blog.folder / "other"))
        assert "has these keys already" in blog.run(PROTECT)
        assert not (blog.folder / "other").exists()
        assert "revealed" not in blog.run("swarmd history")
        keys = export(blog.world.storage.issue_keys())
        blog.run(PROTECT)
    (theirs,) = blog.folder.glob("other/swarmd/backups-*")
    assert read_credentials(theirs.read_bytes(), "f") == {PASSWORD: password, **keys}
    assert f"secret {secret} revealed" in blog.run("swarmd history")

    for name in LASTING_KEYS:
        monkeypatch.delenv(name)
    (advice,) = find_commands(blog.run("swarmd protect").partition("a rebuild with it may fail")[2])
    blog.run(f"{advice} --yes")
    assert read_file(blog) == read_stored(blog) == {PASSWORD: password, **keys}
    assert "The password of the backups is in" in blog.run("swarmd protect")


def test_a_secret_made_by_hand_keeps_its_variables_and_its_users(alone: Blog) -> None:
    blog = alone
    first_file = locate_file(blog).read_text()
    kept = {PASSWORD: " a password with spaces ", "AWS_DEFAULT_REGION": "north"}
    text = "".join(f"export {name}='{value}'\n" for name, value in kept.items())
    blog.user.ok(blog.swarm.first, "swarmd secret create store -", f"{text}AWS_SESSION_TOKEN=t")
    blog.run(f"swarmd swarm update --backup-to {BUCKET}/second --backup-secret store")
    blog.run("swarmd service create -d --name reader --secret store busybox")
    keys = export(blog.world.storage.issue_keys())
    said = blog.run(f"{PROTECT}/second/")
    assert read_file(blog) == read_stored(blog) == kept | keys
    assert "store" in list_secrets(blog)
    (former,) = blog.folder.glob("swarmd/backups-*.former-*")
    assert former.read_text() == first_file
    assert former.stat().st_mode & 0o777 == 0o600
    assert str(former) in said


def test_an_interrupted_change_is_finished_by_the_next_run(
    alone: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each run ends before or after the first request at which none has ended yet."""
    blog = alone
    post = Client.post
    seen = set()
    password = read_file(blog)[PASSWORD]
    locate_file(blog).unlink()
    blog.world.storage.revoke_keys()
    keys = export(blog.world.storage.issue_keys())

    def interrupt_once(*moment: str) -> None:
        if "/keys" in moment[0] and moment not in seen:
            seen.add(moment)
            raise KeyboardInterrupt

    def post_and_die(client, target, *args):
        interrupt_once(target, "before")
        answer = post(client, target, *args)
        interrupt_once(target, "after")
        return answer

    monkeypatch.setattr(Client, "post", post_and_die)
    while (ran := blog.user.run(blog.swarm.first, PROTECT)).code:
        assert ran.code == 130, ran
        assert read_stored(blog)[PASSWORD] == password
    assert len(seen) == 8
    assert read_file(blog) == read_stored(blog) == {PASSWORD: password, **keys}
    assert len(list_secrets(blog)) == 1


def test_each_host_that_is_up_checks_the_keys(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    blog.run(PROTECT)
    before = read_stored(blog)
    snapshots = SimArchive.snapshots
    _, home, third = blog.world.machines

    async def refuse_on_third(archive, repository, **flags):
        if archive._state is third.engine and "key-1" in repository.environment.values():
            raise ProgramError("Stat: Access Denied.")
        return await snapshots(archive, repository, **flags)

    monkeypatch.setattr(SimArchive, "snapshots", refuse_on_third)
    export(blog.world.storage.issue_keys())
    assert "the new keys do not work on h3" in blog.run(PROTECT, 1)
    assert read_stored(blog) == before

    blog.world.storage.revoke_keys()
    keys = export(blog.world.storage.issue_keys())
    blog.lose(home)
    monkeypatch.chdir(blog.folder)
    blog.run(PROTECT)
    assert read_stored(blog) == before | keys
