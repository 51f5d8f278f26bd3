"""The files of a build and its cache, with a stand-in for Python and the libraries."""

import errno
import os
import tarfile
from types import SimpleNamespace

import pytest

from swarmd import __version__
from swarmd.errors import InvalidArgumentError, PreconditionError, ProgramError
from swarmd.packager import build, deb, layout, runtime, sources


@pytest.fixture(autouse=True)
def builds(tmp_path, monkeypatch):
    """The architectures that were built."""
    architectures = []

    def fill(folder, architecture, _scratch):
        architectures.append(architecture)
        (folder / "bin").mkdir(parents=True)
        (folder / "bin/python").write_text(architecture)
        (folder / "bin/python").chmod(0o600)

    monkeypatch.setattr(runtime, "fill", fill)
    monkeypatch.setattr(layout, "_run_swarmd", lambda *args: " ".join(args).encode())
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "1800000000")
    return architectures


def test_the_package_and_the_archive_each_name_their_own_prefix(tmp_path):
    package, archive = build.write_packages(tmp_path / "new", "arm64", str)
    fields = deb.read_fields(package)
    assert (fields["Version"], fields["Architecture"]) == (__version__, "arm64")
    with tarfile.open(archive) as tar:
        assert {(member.uid, member.isdir()) for member in tar} == {(0, False)}
        assert tar.getmember("lib/swarmd/bin/python").mode == 0o755
        for name in ("lib/swarmd/swarmd", "lib/systemd/system/swarmd.service"):
            in_archive = tar.extractfile(name).read()
            assert b"/usr/local/" in in_archive
            assert deb.read_file(package, f"usr/{name}") == in_archive.replace(b"/local/", b"/")


def test_two_builds_are_equal(tmp_path):
    first, second = (build.write_packages(tmp_path / name, "amd64", str) for name in "ab")
    assert [file.read_bytes() for file in first] == [file.read_bytes() for file in second]


def test_the_cache_has_the_newest_build_of_each_architecture(builds, monkeypatch):
    said = []
    for digest, architecture in [("a", "amd64"), ("a", "arm64"), ("a", "amd64"), ("b", "amd64")]:
        monkeypatch.setattr(sources, "compute_digest", lambda digest=digest: digest)
        package = build.provide_deb(architecture, said.append)
    assert (builds, len(said)) == (["amd64", "arm64", "amd64"], 3)
    names = sorted(file.name.rpartition("_")[2] for file in package.parent.iterdir())
    assert names == ["amd64-b.deb", "arm64-a.deb"]


def test_a_full_disk_leaves_the_cache_as_it_was(monkeypatch):
    def fail(target, *_):
        target.write_text("half")
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    package = build.provide_deb("amd64", str)
    monkeypatch.setattr(sources, "compute_digest", lambda: "other")
    monkeypatch.setattr(deb, "write", fail)
    with pytest.raises(ProgramError, match=f"{package.parent}.*No space left"):
        build.provide_deb("amd64", str)
    assert list(package.parent.iterdir()) == [package]


@pytest.mark.parametrize(("full", "words"), [("output", "150 MiB in .*output"), ("temp", "TMPDIR")])
def test_a_small_disk_is_named_before_the_build(builds, tmp_path, monkeypatch, full, words):
    def disk_usage(folder):
        is_full = (folder.name == "output") == (full == "output")
        return SimpleNamespace(free=(100 if is_full else 1000) << 20)

    monkeypatch.setattr("shutil.disk_usage", disk_usage)
    with pytest.raises(PreconditionError, match=words):
        build.write_packages(tmp_path / "output", "amd64", str)
    assert builds == []


@pytest.mark.parametrize("length", [0, 5, 8, 70, 200, -100])
def test_a_file_that_was_cut_is_no_package(tmp_path, length):
    cut = tmp_path / "cut.deb"
    cut.write_bytes(build.provide_deb("amd64", str).read_bytes()[:length])
    with pytest.raises(InvalidArgumentError, match=r"cut\.deb is not a complete"):
        deb.read_fields(cut)
