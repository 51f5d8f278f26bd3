"""Chooses swarmd's packages for hosts, copies them there, and installs them."""

import contextlib
import hashlib
import secrets
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from swarmd import __version__
from swarmd.cli.command import SeveralError
from swarmd.errors import InvalidArgumentError, SwarmError
lazy from swarmd.cli.commands.hosts import remote
lazy from swarmd.cli.commands.hosts.facts import Facts, Package
lazy from swarmd.packager import build, deb
lazy from swarmd.packager.sources import ARCHITECTURES

HELP = "swarmd's .deb on this machine, one for each architecture (default: this command's version)"
#: Each script below begins with this.  /tmp may be in memory.
_SET_FOLDER = "folder=${{TMPDIR:-/var/tmp}}/swarmd-{token}\n"
#: apt reads the file as another user.
_RECEIVE = """set -e; umask 022; mkdir "$folder"
cat >"$folder/swarmd.deb" || {{ echo "Make room for the package in ${{folder%/*}}." >&2; exit 1; }}
[ "$(sha256sum <"$folder/swarmd.deb")" = '{sha256}  -' ] ||
  {{ echo "The package has arrived damaged. Try again." >&2; exit 1; }}"""
#: HAProxy is only recommended, and some clouds' images leave such packages out.
_INSTALL = 'add --reinstall --install-recommends "$folder/swarmd.deb"'
_REMOVE = 'rm -rf "$folder"'


def choose(files: Sequence[str]) -> list[Package]:
    """Return the packages in `files`, or without files those that this command can build."""
    if not files:
        return [Package(__version__, architecture) for architecture in build.list_architectures()]
    return [_read_package(Path(file)) for file in files]


def _read_package(file: Path) -> Package:
    fields = deb.read_fields(file)
    if fields.get("Package") != "swarmd":
        raise InvalidArgumentError(
            f"{file} is not a package of swarmd: give a .deb of `swarmd package`"
        )
    return Package(fields["Version"], fields["Architecture"], file)


def explain_missing(host: Facts) -> str:
    """Say how to get a package to a host for which `choose` has none."""
    flag = f"give --package FOLDER/swarmd_VERSION_{host.architecture}.deb"
    if host.architecture in build.list_architectures():
        return f"{flag}, or no --package at all"
    if host.architecture in ARCHITECTURES:
        return f"{flag}, because {build.explain_other_architecture(host.architecture)}"
    return "there is none for its architecture, so install swarmd there with uv"


@contextlib.contextmanager
def copied(packages_by_host: Mapping[str, Package]) -> Iterator[Callable[[str], None]]:
    """Copy each host's package to it, to all at once, and provide a function that installs it.

    That function takes a host's name, and does nothing for one without a package.  Installing
    restarts swarmd.  The copies are removed when the block ends.
    Raises SeveralError unless all have arrived whole.
    """
    set_folder = _SET_FOLDER.format(token=secrets.token_hex(8))
    contents = {
        package: (package.file or build.provide_deb(package.architecture, remote.say)).read_bytes()
        for package in dict.fromkeys(packages_by_host.values())
    }

    def copy(name: str) -> None:
        content = contents[packages_by_host[name]]
        receive = _RECEIVE.format(sha256=hashlib.sha256(content).hexdigest())
        remote.run(name, set_folder + receive, content)

    def install(name: str) -> None:
        if package := packages_by_host.get(name):
            remote.say(f"{name}: installing swarmd {package.version}")
            remote.run(name, remote.APT + set_folder + _INSTALL)

    for name in packages_by_host:
        remote.run(name, ":")  # One at a time, because ssh may prompt again after a long build.
    try:
        try:
            remote.run_on_each(copy, packages_by_host)
        except SeveralError as error:
            raise SeveralError([error, "No package was installed."]) from error
        yield install
    finally:
        for name in packages_by_host:
            with contextlib.suppress(SwarmError):  # It must not hide why the block has ended.
                remote.run(name, set_folder + _REMOVE)


def is_older(package: Package, host: Facts) -> bool:
    """Whether the host has a later version.  Its dpkg compares them, as it would to install."""
    compare = shlex.join(("dpkg", "--compare-versions", package.version, "lt", host.version))
    return "swarmd-older" in remote.run(host.name, f"if {compare}; then echo swarmd-older; fi")
