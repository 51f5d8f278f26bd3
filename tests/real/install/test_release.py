"""`make release` in a copy of the checkout, and a host that installs and upgrades from the result."""

import csv
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from importlib import metadata

import pytest

from swarmd import __version__
from tests.real.booted import booted
from tests.real.install.helpers.package import SLEEP, container, form_swarm, nodes, running
from tests.real.packages import newest
from tests.tiers import ROOT
from tools import components

pytestmark = pytest.mark.real

KEY = "release-signer"
OTHER_KEY = "other-signer"
NEXT_VERSION = f"{__version__}.1"
URL = "http://127.0.0.1:8000"


def run(*command, cwd=None):
    return subprocess.check_output(command, cwd=cwd, text=True)


def read_commands(word):
    """Return the block of commands in docs/design/releasing.md that contains the word."""
    blocks = (ROOT / "docs/design/releasing.md").read_text().split("\n\n")
    [commands] = [block for block in blocks if block.startswith("    ") and word in block]
    return commands


def get_architecture():
    return newest().stem.rpartition("_")[2]


def commit(checkout):
    run("git", "add", "--all", cwd=checkout)
    author = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
    run("git", *author, "commit", "--quiet", "--message=Release", cwd=checkout)


def make_release(checkout, *variables):
    """Run the target on the packages that are in dist."""
    command = ["make", "--old-file=release-packages", "releasable", "release"]
    command += [f"VENV={sys.prefix}", f"SIGNING_KEY={KEY}"]
    command += [f"ARCHITECTURES={get_architecture()}"]
    return subprocess.run(
        [*command, *variables], cwd=checkout, capture_output=True, text=True, check=False
    )


@pytest.fixture(scope="module", autouse=True)
def keyring():
    # Not in pytest's folder, whose path may be too long for the agent's socket.
    with tempfile.TemporaryDirectory() as home, pytest.MonkeyPatch.context() as patch:
        patch.setenv("GNUPGHOME", home)
        patch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
        for name in (KEY, OTHER_KEY):
            run("gpg", "--batch", "--passphrase", "", "--quick-generate-key", name, "ed25519")
        yield
        run("gpgconf", "--kill", "all")


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    folder = tmp_path_factory.mktemp("checkout")
    for name in ("docs", "packaging", "swarmd", "tools"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    for path in ROOT.iterdir():
        if path.is_file() and path.name != ".git":
            shutil.copy(path, folder)
    run("git", "init", "--quiet", cwd=folder)
    (folder / ".git/info/exclude").write_text("private.key\n")
    (folder / "swarmd/private.key").touch()
    commit(folder)
    (folder / "dist").mkdir()
    for path in (newest(), newest().with_name(f"swarmd-{__version__}-{get_architecture()}.tar.gz")):
        (folder / "dist" / path.name).symlink_to(path)
    yield folder
    shutil.rmtree(folder)


@pytest.fixture(scope="module")
def release(checkout):
    result = make_release(checkout)
    assert result.returncode == 0, result.stderr
    return checkout / "dist/release"


@pytest.fixture
def unpacked(tmp_path):
    run("dpkg-deb", "--raw-extract", newest(), tmp_path / "unpacked")
    yield tmp_path / "unpacked"
    shutil.rmtree(tmp_path / "unpacked")


@pytest.fixture
def next_release(checkout, unpacked, tmp_path):
    """A release of the same program under the next version, labelled for both architectures."""
    clone = tmp_path / "next"
    run("git", "clone", "--quiet", checkout, clone)
    module = clone / "swarmd/__init__.py"
    module.write_text(module.read_text().replace(__version__, NEXT_VERSION))
    commit(clone)
    (clone / "dist").mkdir()
    control = (unpacked / "DEBIAN/control").read_text().replace(__version__, NEXT_VERSION)
    for arch in dict.fromkeys((get_architecture(), "amd64", "arm64")):
        (unpacked / "DEBIAN/control").write_text(control.replace(get_architecture(), arch))
        run("dpkg-deb", "-Znone", "--build", unpacked, clone / "dist")
        (clone / f"dist/swarmd-{NEXT_VERSION}-{arch}.tar.gz").touch()
        # The other architecture is only indexed, so it needs no code.
        for pattern in ("*.py*", "*.so*", "restic", "python"):
            run("find", unpacked, "-type", "f", "-name", pattern, "-delete")
    result = make_release(clone, "ARCHITECTURES=amd64 arm64")
    assert result.returncode == 0, result.stderr
    yield clone / "dist/release"
    shutil.rmtree(clone)


def test_the_signed_checksums_cover_every_file(release):
    arch = get_architecture()
    files = {
        f"swarmd-{__version__}-py3-none-any.whl",
        f"swarmd-{__version__}.tar.gz",
        f"swarmd-{__version__}-{arch}.tar.gz",
        f"swarmd_{__version__}_{arch}.deb",
        f"components-{arch}.tsv",
        "InRelease",
        "Packages",
        "swarmd.gpg",
    }
    assert {path.name for path in release.iterdir()} == {*files, "SHA256SUMS", "SHA256SUMS.asc"}
    output = run("sh", "-ec", read_commands("gpgv"), cwd=release)
    assert set(output.splitlines()) == {f"{name}: OK" for name in files}


def test_the_wheel_and_the_source_archive_hold_the_committed_files(checkout, release):
    with zipfile.ZipFile(next(release.glob("*.whl"))) as wheel:
        in_wheel = set(wheel.namelist())
    with tarfile.open(release / f"swarmd-{__version__}.tar.gz") as source:
        in_source = {name.partition("/")[2] for name in source.getnames()}
    assert set(run("git", "ls-files", "swarmd", cwd=checkout).split()) <= in_wheel & in_source
    assert "CHANGELOG.md" in in_source, "the workflow takes the release's notes from it"
    assert "swarmd/private.key" not in in_wheel | in_source


def test_each_kind_of_component_is_listed_with_its_version_and_licence(release):
    lines = next(release.glob("components-*.tsv")).read_text().splitlines()
    rows = {row["name"]: row for row in csv.DictReader(lines, delimiter="\t")}
    licences = {
        "click": "BSD-3-Clause",
        "pysyncobj": "MIT",
        "python": "Python-2.0",
        "openssl": "Apache-2.0",
        "restic": "BSD-2-Clause",
        "@xterm/xterm": "MIT",
    }
    assert {name: rows[name]["licence"] for name in licences} == licences
    assert rows["click"]["version"] == metadata.version("click")
    assert rows["openssl"]["version"].startswith("3.")
    assert all(row["version"][0].isdigit() for row in rows.values())


def test_components_without_a_licence_are_refused(unpacked):
    site = next(unpacked.glob("usr/lib/swarmd/lib/*/site-packages"))
    shutil.rmtree(next(site.glob("click-*.dist-info/licenses")))
    (site / "swarmd/console/static/vendor/htm.LICENSE").unlink()
    shutil.rmtree(unpacked / "usr/lib/swarmd/licenses/openssl")
    with pytest.raises(SystemExit, match=r"the licence of click, htm, openssl\."):
        components.main(unpacked)


@pytest.mark.parametrize(
    ("variable", "message"),
    [
        ("SIGNING_KEY=", "SIGNING_KEY=FINGERPRINT"),
        ("SIGNING_KEY=nobody", "gpg cannot sign with nobody"),
        ("SIGNING_KEY=signer", "matches several keys"),
        ("ARCHITECTURES=riscv64", "riscv64.deb is missing"),
    ],
)
def test_a_refusal_keeps_the_last_release(checkout, release, variable, message):
    before = {path: path.stat().st_mtime_ns for path in release.parent.rglob("*")}
    result = make_release(checkout, variable)
    assert result.returncode != 0
    assert message in result.stderr
    assert {path: path.stat().st_mtime_ns for path in release.parent.rglob("*")} == before


def test_an_uncommitted_file_is_refused(checkout):
    (checkout / "swarmd/draft.py").touch()
    result = make_release(checkout)
    (checkout / "swarmd/draft.py").unlink()
    assert result.returncode != 0
    assert "swarmd/draft.py" in result.stderr


def serve_repository(host):
    """Serve /given on the host's loopback, and leave its apt no other source and no proxy."""
    host.run("sh", "-ec", "cd /etc/apt; rm -f sources.list sources.list.d/* apt.conf apt.conf.d/*")
    server = ("/python/bin/python", "-m", "http.server", "--bind=127.0.0.1", "--directory=/given")
    host.run("systemd-run", *server)
    host.eventually("the server answers", lambda: host.tried("curl", "-f", URL)[0] == 0)


@pytest.mark.timeout(600)
def test_a_host_installs_and_upgrades_only_what_the_key_has_signed(release, next_release, tmp_path):
    install = read_commands("signed-by")
    upgrade = ("sh", "-c", install.splitlines()[-1])
    show_version = ("dpkg-query", "--show", "--showformat=${Version}", "swarmd")
    show_daemon = ("systemctl", "show", "--property=InvocationID", "swarmd")
    assert (next_release / "Packages").read_text().count("Package: swarmd\n") == 2

    with booted(tmp_path / "apt-host") as host:
        shutil.copytree(release, host.given, dirs_exist_ok=True)
        serve_repository(host)
        output = host.run("env", f"URL={URL}", "sh", "-ec", install)
        assert "\nW: " not in output
        form_swarm(host)
        host.run("swarmd", "service", "create", "--detach", "--name", "kept", *SLEEP)
        kept = running(host, "kept")
        members = nodes(host)
        daemon = host.run(*show_daemon)

        shutil.copytree(next_release, host.given, dirs_exist_ok=True)
        sign = f"gpg --decrypt InRelease | gpg --local-user {OTHER_KEY} --clearsign"
        (host.given / "InRelease").write_text(run("sh", "-c", sign, cwd=next_release))
        assert "signature verification" in host.tried(*upgrade)[1]
        shutil.copy(next_release / "InRelease", host.given)

        package = f"swarmd_{NEXT_VERSION}_{get_architecture()}.deb"
        with (host.given / package).open("r+b") as file:
            file.write(b"altered")
        assert "Hash Sum mismatch" in host.tried(*upgrade)[1]
        shutil.copy(next_release / package, host.given)
        assert host.run(*show_version) == __version__

        host.run(*upgrade)
        assert host.run(*show_version) == NEXT_VERSION
        assert host.run(*show_daemon) != daemon
        assert (container(host, "kept"), nodes(host)) == (kept, members)
