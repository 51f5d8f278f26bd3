"""Records a version of swarmd: `python -m tests.real.record COMMIT` writes `tests/fixtures/COMMIT`.

    swarmd.tar.xz   the package, to run nodes of that version where the history is not at hand
    packaging.tar.xz  what else its .deb is built from; only the latest release needs it
    state.tar.xz    the state directories of a manager and a worker, killed while services ran
    said.json       what that manager's API said of the swarm at the end
    messages.json.xz  what the daemons received from each other (`message_tap`)
    stack/          the last three for a second swarm (`record_stack`)
    data/           the same for a third swarm (`record_data`)
    projects/       the same for a fourth swarm (`record_projects`)
    plain/          the same for a fifth swarm (`record_plain`)
    swarm_mode/     state and answers of a sixth swarm (`record_swarm_mode`)

Three hosts with real engines run the commit's own code.  The swarm has two managers and a worker,
labels, networks, services of both modes with several versions of their specs, one without replicas,
tasks that ended, published ports, a snapshot and a journal that goes on behind it.  It also has a
paused update and completed jobs (`record_services`).  The version must be 0.6.0 or later.
Its keys, certificates and tokens were made for this and are of no use anywhere else.

Needs root and `make test-tools`, as the tests beside it do; `git` knows the commit.
"""

import io
import json
import os
import signal
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from swarmd.cli.commands.swarm_mode._record import FOLDER as TAKE_OVER_FOLDER
from tests.real import message_tap, record_data, record_plain, record_projects, record_swarm_mode
from tests.real.record_services import use_services
from tests.real.record_stack import use_stack
from tests.real.swarm import RealSwarm
from tests.real.versions import (
    FIXTURES,
    MESSAGES,
    SAID,
    SOURCE,
    STATE,
    WITH_DATA,
    WITH_PLAIN,
    WITH_PROJECTS,
    WITH_STACK,
    WITH_SWARM_MODE,
    unpacked,
)
from tools.lab.lab import EngineOptions, Lab

#: The Makefile builds the release's package from both, without git's history.
_ARCHIVES = {
    SOURCE: ("swarmd",),
    "packaging.tar.xz": (
        "LICENSE",
        "README.md",
        "packaging",
        "pyproject.toml",
        "requirements.lock",
        "tools/package",
    ),
}
_ROOT = Path(__file__).parents[2]
_ENGINE = Path(os.environ.get("SWARMD_TEST_ENGINE", _ROOT / ".engine")) / "bin"
#: What is asked of the manager.
_TARGETS = ("swarm", "nodes", "services", "tasks", "networks")
#: The hosts whose state is kept, by number.
_KEPT: Mapping[str, int] = {"manager": 1, "worker": 3}


def main() -> None:
    """Record what the named version's folder lacks."""
    (commit,) = sys.argv[1:]
    folder = FIXTURES / commit
    folder.mkdir(parents=True, exist_ok=True)
    for name, paths in _ARCHIVES.items():
        if not (folder / name).exists():
            command = ("git", "-C", str(_ROOT), "archive", "--format=tar", commit, *paths)
            source = subprocess.run(command, capture_output=True, check=True).stdout
            with tarfile.open(folder / name, "w:xz", preset=9) as packed:
                _copy(source, packed)
    # Or each command, and each start of a daemon, compiles the same files again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory() as scratch:
        _record_swarms(folder, Path(scratch))


def _record_swarms(folder: Path, scratch: Path) -> None:
    code = unpacked(folder / SOURCE, scratch / "code")
    message_tap.install(code)

    def lacks(part: str) -> bool:
        return not (folder / part / SAID).exists()

    if lacks(""):
        with _hosts(code, 3) as swarm:
            swarm.form(managers=2)
            use_services(swarm)
            _save(swarm, _TARGETS, folder)
    if lacks(WITH_STACK):
        with _hosts(code, 1) as swarm:
            _save(swarm, use_stack(swarm, code), folder / WITH_STACK)
    if lacks(WITH_DATA):
        with _hosts(code, 3) as swarm, record_data.use_data(swarm, scratch):
            _save(swarm, record_data.TARGETS, folder / WITH_DATA)
    if lacks(WITH_PROJECTS):
        with _hosts(code, 3) as swarm:
            record_projects.use_projects(swarm, scratch / "projects", _ENGINE)
            _save(swarm, record_projects.TARGETS, folder / WITH_PROJECTS, {"manager": 1})
    if lacks(WITH_PLAIN):
        with _hosts(code, 3) as swarm:
            record_plain.use_plain(swarm, scratch / "plain", _ENGINE)
            _save(swarm, record_plain.TARGETS, folder / WITH_PLAIN, {"manager": 1})
    if lacks(WITH_SWARM_MODE):
        package = _build_package(folder, scratch / "package")
        _record_swarm_mode(package, scratch / "debian", folder / WITH_SWARM_MODE)


def _build_package(folder: Path, output: Path) -> Path:
    """Return the .deb of the version that is recorded in `folder`."""
    subprocess.run([_ROOT / "tools/get-released", folder, sys.prefix, output], check=True)
    (package,) = output.glob("dist/*.deb")
    return package


def _record_swarm_mode(package: Path, site: Path, folder: Path) -> None:
    with record_swarm_mode.use_swarm_mode(site, package) as (manager, worker):
        said = {path: record_swarm_mode.get(manager, path) for path in record_swarm_mode.TARGETS}
        for host in (manager, worker):
            record_swarm_mode.halt(host)
        states = {
            "manager": manager.root / "var/lib/swarmd",
            "worker": worker.root / "var/lib/swarmd",
            "take-over": manager.root / TAKE_OVER_FOLDER.lstrip("/"),
        }
        _write(said, states, folder)


@contextmanager
def _hosts(code: Path, count: int) -> Iterator[RealSwarm]:
    lab = Lab(os.environ.get("SWARMD_TEST_LAB", "record"))
    message_tap.forget(code)
    try:
        lab.create(count, engine=EngineOptions(program=str(_ENGINE / "dockerd")))
        swarm = RealSwarm(lab, _ENGINE / "docker", code.parent, nodes=count)
        for daemon in swarm.daemons.values():
            daemon.source = code
        yield swarm
    finally:
        lab.destroy()


def _save(
    swarm: RealSwarm, targets: Sequence[str], folder: Path, kept: Mapping[str, int] = _KEPT
) -> None:
    """Ask the manager, kill all daemons, and write the answers, the states and the messages."""
    said = {target: swarm.daemons[1].get(f"/{target}") for target in targets}
    for daemon in swarm.daemons.values():
        daemon.end(signal.SIGKILL)
    states = {
        name: swarm.lab.host_folder(swarm.host(number)) / "swarmd"
        for name, number in kept.items()
        if number in swarm.numbers
    }
    _write(said, states, folder)
    message_tap.save(swarm.daemons[1].source, folder / MESSAGES)


def _write(said: Mapping[str, object], states: Mapping[str, Path], folder: Path) -> None:
    folder.mkdir(exist_ok=True)
    with tarfile.open(folder / STATE, "w:xz", preset=9) as packed:
        for name, state in states.items():
            packed.add(state, name)
    (folder / SAID).write_text(json.dumps(said, indent=1, sort_keys=True) + "\n")


def _copy(source: bytes, packed: tarfile.TarFile) -> None:
    """The same files, without what their owner was called."""
    with tarfile.open(fileobj=io.BytesIO(source)) as plain:
        for member in plain:
            member.uname = member.gname = ""
            packed.addfile(member, plain.extractfile(member))


if __name__ == "__main__":
    main()
