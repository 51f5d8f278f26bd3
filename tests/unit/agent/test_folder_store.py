"""A project's edits reach a volume on a real file system, and the application's writes survive."""

import errno
import functools
import io
import itertools
import os
import platform
import shutil
import tarfile
from pathlib import Path
from typing import Any

import pytest

from swarmd.agent.folders import store as folder_store
from swarmd.agent.folders.store import add_to_store, apply_version, inspect_paths, read_state
from swarmd.compose.project.mounts import Folder
from swarmd.compose.project.versions import Update, name_checkout, plan_adoption, plan_update
from swarmd.deploy.folder_scans import pack_version, scan_folder
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.linux.storage.trees import _HostTree, run_with_trees
from swarmd.model.storage.merge import FolderVersion
from swarmd.ports.trees import EntryKind
from tests.unit.agent.helpers.folder_store import SQLITE, Files, write


def read(top: Path) -> dict[str, str]:
    return {
        str(path.relative_to(top)): f"->{path.readlink()}"
        if path.is_symlink()
        else path.read_text()
        for path in top.rglob("*")
        if path.is_symlink() or path.is_file()
    }


class Site:
    def __init__(self, top: Path) -> None:
        self.project, self.volume, self.store, self.incoming = paths = [
            top / name / "_data" for name in ("project", "volume", "store", "incoming")
        ]
        for path in paths:
            path.mkdir(parents=True)

    def edit(self, work: Any) -> Any:
        return run_with_trees([str(self.volume), str(self.store)], work)

    def plan(self, files: Files, covered: tuple[str, ...] = (), **flags: Any) -> Update:
        write(self.project, files)
        return plan_update(
            scan_folder(self.project, Folder(str(self.project), covered=covered)),
            self.edit(read_state),
            lambda paths: self.edit(lambda tree, _: inspect_paths(tree, paths, is_read_only=False)),
            **flags,
        )

    def send(self, files: Files, **flags: Any) -> str:
        return self.store_update(self.plan(files, **flags))

    def store_update(self, update: Update) -> str:
        assert not update.merged.conflicts
        changes = update.merged.changes.items()
        sent = {self.project / p: e for p, e in changes if e and e.kind is EntryKind.FILE}
        data = b"".join(pack_version(update.version, sent).chunks)
        with tarfile.open(fileobj=io.BytesIO(data)) as archive:
            for member in archive:
                (self.incoming / member.name).write_bytes(archive.extractfile(member).read())
        run_with_trees([str(self.incoming), str(self.store)], add_to_store)
        return update.version.encode()[0]

    def start(self, version: str) -> dict[str, str]:
        self.edit(functools.partial(apply_version, version))
        return read(self.volume)

    def up(self, files: Files, **flags: Any) -> str:
        self.start(version := self.send(files, **flags))
        return version


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.setattr(_HostTree, "sync", lambda _: None)  # it would wait for other tests' writes
    return Site(tmp_path)


FIRST = {"a": "1", "d/b": "1"}


@pytest.mark.parametrize(
    ("written", "edited", "result"),
    [
        ({"new": "app"}, {"a": "2"}, {"a": "2", "d/b": "1", "new": "app"}),
        ({"a": "app"}, {"d/b": "2"}, {"a": "app", "d/b": "2"}),
        ({"a": None}, {"d/b": ""}, {"d/b": ""}),
        ({"d": None}, {"d/e/c": "2"}, {"a": "1", "d/e/c": "2"}),
        ({"a": None, "d": None}, {"c": "2"}, {"c": "2"}),
        ({}, {"d": None}, {"a": "1"}),
        ({"d/own": "app"}, {"d": None}, {"a": "1", "d/own": "app"}),
        ({}, {"d": "file", "a": None, "a/in": "2"}, {"d": "file", "a/in": "2"}),
        ({}, {"a": "->/etc/passwd"}, {"a": "->/etc/passwd", "d/b": "1"}),
    ],
)
def test_edits_are_applied_and_a_rollback_reverts_only_them(
    site: Site, written: Files, edited: Files, result: Files
) -> None:
    first = site.up(FIRST)
    write(site.volume, written)
    before = read(site.volume)
    assert site.start(site.send(edited)) == result
    assert site.plan({}).version is None
    assert site.start(first) == before


@pytest.mark.parametrize(
    ("written", "edited"),
    [
        ({"a": "app"}, {"a": "2"}),
        ({"a": "app"}, {"a": None}),
        ({"a": None}, {"a": "2"}),
        ({"new": "app"}, {"new": "2"}),
        ({"a": "->../../outside/b"}, {"a": "2"}),
        ({"d": "->../../outside"}, {"d/b": "2"}),
        ({"d": "->../../outside"}, {"d/new": "2"}),
    ],
)
@pytest.mark.parametrize("choice", ["keep", "overwrite"])
def test_a_conflict_is_left_until_the_user_settles_it(
    site: Site, tmp_path: Path, written: Files, edited: Files, choice: str
) -> None:
    write(tmp_path / "outside", {"b": "1"})
    site.up(FIRST)
    planned = site.send(edited)
    write(site.volume, written)  # as a server does when it stops
    before = read(site.volume)
    assert site.start(planned) == before
    conflicts = site.plan({}).merged.conflicts
    assert set(edited) <= set(conflicts)
    settled = site.up({}, **{choice: conflicts})
    assert site.plan({}).version is None
    if choice == "overwrite":
        assert {name: read(site.volume).get(name) for name in edited} == edited
        assert read(site.store / "replaced" / settled) == {k: v for k, v in written.items() if v}
    else:
        assert read(site.volume) == before
    assert read(tmp_path / "outside") == {"b": "1"}


def test_the_rollback_of_an_overwrite_brings_the_applications_file_back(site: Site) -> None:
    first = site.up(FIRST)
    write(site.volume, {"a": "app"})
    site.up({"a": "typo"}, overwrite=["a"])
    assert site.start(first)["a"] == "app"


def test_a_mode_stays_the_applications_until_the_project_changes_it(site: Site) -> None:
    site.up(FIRST)
    (site.volume / "a").chmod(0o400)
    site.up({"a": "2"})
    assert (site.volume / "a").stat().st_mode & 0o777 == 0o400
    (site.project / "a").chmod(0o751)
    site.up({})
    assert (site.volume / "a").stat().st_mode & 0o777 == 0o751


def test_nothing_is_merged_into_a_database_even_by_force(site: Site) -> None:
    site.up({"a": "1", "app.db": ""})
    live = {"app.db": SQLITE + "new", "pg/PG_VERSION": "15"}
    write(site.volume, live)
    stale = {"app.db-wal": "old", "pg/wal/1": "old", "my/ibdata1": "old", "other.db": SQLITE}
    assert site.start(site.send({"a": "2", **stale}, overwrite=["."])) == {"a": "2", **live}


def test_the_folder_that_a_volume_was_copied_from_brings_nothing_back(site: Site) -> None:
    write(site.project, {"conf": "1", "photo": "1", "gone/photo": "1", "state": "old"})
    write(site.volume, live := {"conf": "1", "photo": "1", "state": "new"})
    copied_at = max(path.stat().st_ctime_ns for path in site.project.rglob("*")) + 1
    os.utime(site.volume.parent, ns=(copied_at, copied_at))
    assert sorted(site.plan({}).stale) == ["gone/photo", "state"]
    first = site.up({})
    assert site.start(site.send({"conf": "2", "photo": None})) == live | {"conf": "2"}
    assert site.start(first) == live
    assert site.start(site.send({}, keep=["gone/photo", "state"])) == live | {"conf": "2"}
    assert not site.plan({}).stale


def test_a_dropped_change_stays_dropped_after_a_rollback(site: Site) -> None:
    first = site.up({"edited": "1", "deleted": "1"})
    write(site.volume, {"added": "app"})
    kept = read(site.volume)
    site.up({"added": "2", "edited": "2", "deleted": None}, keep=list(kept))
    third = site.up({"other": "3"})
    for version, more in ((first, {}), (third, {"other": "3"}), (first, {})):
        assert site.start(version) == kept | more
    assert set(site.plan({}).declined) == set(kept)
    assert site.start(site.send({"other": None}, overwrite=["added"])) == kept | {"added": "2"}
    for text in ("1", "2"):
        assert site.start(site.send({"edited": text}))["edited"] == text


def test_a_write_between_the_listing_and_the_last_copy_is_no_edit(site: Site) -> None:
    write(site.project, {"log": "1"})
    write(site.volume, {"log": "1"})
    copied_at = (site.project / "log").stat().st_ctime_ns + 3600 * 10**9
    os.utime(site.volume.parent, ns=(copied_at, copied_at))
    site.up({})
    write(site.volume, {"log": "123"})
    update = site.plan({"log": "12"})
    assert (update.stale, list(update.merged.conflicts)) == (["log"], [])


@pytest.mark.parametrize(("is_on_host", "logged"), [(True, "12"), (True, "123"), (False, "123")])
def test_what_was_logged_during_a_take_over_is_not_warned_of(
    site: Site, is_on_host: bool, logged: str
) -> None:
    write(site.project, {"log": "1"})
    scan = scan_folder(site.project, Folder(str(site.project)))
    checkout = name_checkout(platform.node() if is_on_host else "other", str(site.project))
    adoption = plan_adoption(scan, site.edit(read_state), checkout)
    write(site.project, {"log": "12", "log.1": "0"})
    write(site.volume, live := {"log": logged})
    copied_at = (site.project / "log.1").stat().st_ctime_ns + 1
    os.utime(site.volume.parent, ns=(copied_at, copied_at))
    assert site.start(site.store_update(adoption)) == live
    update = site.plan({})
    assert (sorted(update.stale), update.version) == ([] if is_on_host else ["log", "log.1"], None)
    assert site.start(site.send({"log.1": "1"}, overwrite=["log.1"])) == live | {"log.1": "1"}


def test_another_checkout_edits_but_deletes_only_when_told_to(site: Site, tmp_path: Path) -> None:
    site.up(FIRST)
    assert site.plan({"a": None, "d": None}).version is None  # nor does a folder without files
    site.project = tmp_path / "clone"
    assert site.plan({}).version is None
    update = site.plan({"a": "1"})
    assert (update.version, update.spared) == (None, ["d/b"])
    assert site.start(site.send({"a": "2"})) == {"a": "2", "d/b": "1"}
    assert site.start(site.send({}, overwrite=["d"])) == {"a": "2"}


@pytest.mark.slow
@pytest.mark.parametrize("is_taken_back", [True, False])
@pytest.mark.parametrize("method", ["stage", "put", "remove"])
@pytest.mark.usefixtures("site")
def test_a_merge_interrupted_at_any_step_is_completed_or_reverted(
    tmp_path: Path, method: str, *, is_taken_back: bool
) -> None:
    original = getattr(_HostTree, method)

    def fail_later(*args: Any) -> Any:
        if next(calls) == step:
            raise OSError(errno.ENOSPC, "No space left on device")
        return original(*args)

    for step in itertools.count():
        site = Site(tmp_path / str(step))
        calls = itertools.count()
        first = site.up(FIRST)
        second = site.send({"a": "2", "d": "file", "e/f": "2"})
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(_HostTree, method, fail_later)
            try:
                site.start(second)
                break
            except OSError:
                assert method != "stage" or read(site.volume) in (FIRST, read(site.project))
        wanted = FIRST if is_taken_back else read(site.project)
        assert site.start(first if is_taken_back else second) == wanted
    assert step > 1


def test_old_versions_are_pruned_and_a_removed_volume_is_refilled(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folder_store, "MAX_VERSIONS", 3)
    versions = [site.up({"a": f"text {number}", "b": "same"}) for number in range(5)]
    assert "text 1" not in read(site.store).values()
    assert site.start(versions[0])["a"] == "text 4"
    shutil.rmtree(site.volume.parent)
    site.volume.mkdir(parents=True)
    with pytest.raises(PreconditionError, match="run `swarmd up`"):
        site.start(versions[0])
    assert site.start(versions[2]) == {"a": "text 2", "b": "same"}


def test_a_file_that_changes_while_it_is_sent_is_refused(site: Site) -> None:
    entry = site.plan(FIRST).version.entries["a"]
    write(site.project, {"a": "2"})
    with pytest.raises(InvalidArgumentError, match="changed while it was read"):
        list(pack_version(FolderVersion(), {site.project / "a": entry}).chunks)


@pytest.mark.parametrize("name", ["../out", "{top}/out", "d/../../out"])
def test_no_path_of_a_version_escapes_the_volume(site: Site, tmp_path: Path, name: str) -> None:
    site.up(FIRST)
    entries = site.edit(read_state).entries
    version, data = FolderVersion(
        entries={**entries, name.format(top=tmp_path): entries["a"]}
    ).encode()
    (site.store / f"version-{version}").write_bytes(data)
    with pytest.raises(OSError, match="leaves its volume"):
        site.start(version)
    assert not list(tmp_path.rglob("out"))


def test_no_link_in_the_project_sends_a_file_from_outside(site: Site, tmp_path: Path) -> None:
    write(tmp_path, {"outside/key": "private"})
    write(site.project, {"link": "->../../outside"})
    scan = scan_folder(site.project, Folder(f"{site.project}/link"))
    assert (scan.entries, list(scan.problems)) == ({}, ["."])
    assert set(site.plan({}).version.entries) == {".", "link"}


@pytest.mark.parametrize("imported", [{}, {".env": "private"}])
def test_a_file_that_another_mount_hides_is_not_in_the_store(site: Site, imported: Files) -> None:
    write(site.volume, imported)
    site.up({"a": "1", ".env": "private"}, covered=(".env",))
    assert "private" not in read(site.store).values()
    assert read(site.volume) == {"a": "1", ".env": "", **imported}
    site.up({})
    assert read(site.volume) == {"a": "1", ".env": "private"}
