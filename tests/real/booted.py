"""Hosts with systemd, which systemd-nspawn boots.  They end with the process that made them.

`Host` is what all of them can do.  `Booted` is the quickest to make: its root is an overlay over
this machine's, it starts Debian's engine and nothing else that may be installed here, and its one
link leads nowhere.  `debian_hosts` has hosts as users have them.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from tests.real.polling import attempts
from tools.lab import cgroups, stores
from tools.lab.busybox import busybox_tar
from tools.lab.swarmd import RELEASED_VENV
from tools.lab.waits import stretch

ADDRESS = "192.0.2.11"
NEIGHBOUR = "192.0.2.12"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ENABLED = ("containerd.service", "docker.service")
_LONGEST_S = 90.0
_PULL_CABLES = "ip link set group default down"
#: $0 is the folder, $1 the control group, $2 the Python of released versions.  The mounts end with the namespace, the notes that
#: systemd-nspawn keeps in /run/systemd too.
_START = """
set -e
mount --make-rprivate /
mkdir -p /run/systemd && mount -t tmpfs tmpfs /run/systemd
mount -t overlay overlay -o lowerdir=/,upperdir="$0/upper",workdir="$0/work" "$0/root"
for tree in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
  [ ! -e $tree/cgroup.procs ] || { mkdir -p $tree$1; echo $$ >$tree$1/cgroup.procs; }
done
exec systemd-nspawn --quiet --boot --directory="$0/root" --machine=booted --private-network \
  --register=no --keep-unit --link-journal=no --console=pipe --bind-ro="$0/given:/given" --bind-ro="$2:/python" \
  --capability=all --system-call-filter="@keyring bpf" \
  --bind="$0/docker:/var/lib/docker" --bind="$0/containerd:/var/lib/containerd"
"""
#: Where control groups are of version 1, a guest may only read them.
FREE_CGROUPS = """\
[Service]
ExecStartPre=/bin/sh -c 'for tree in /sys/fs/cgroup/*/; do mount -o remount,bind,rw $$tree || true; done'
"""


class FailedError(Exception):
    """A command on the host failed, or something did not come about; what was said."""


class Host:
    """A host that has its files in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._cgroup = f"/swarmd-{folder.name}"
        #: systemd-nspawn
        self._process: subprocess.Popen[bytes] | None = None

    def _start(self, *argv: str, enter: Sequence[str] = ()) -> subprocess.Popen[bytes]:
        """Run the command that boots it, in a mount namespace of its own, while this thread lives."""
        with (self._folder / "console").open("ab") as console:
            self._process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *enter, "unshare", "--mount", *argv],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
            )
        return self._process

    def _clear_cgroup(self) -> None:
        """Wait until an earlier boot has left the control group, and remove the group.

        On a busy machine, killed processes outlast `fail`, which then removes the group from some
        trees only.  systemd-nspawn does not complete such a group, and exits.
        """
        if not any(cgroups.remove(self._cgroup) for _ in attempts(_LONGEST_S)):
            raise FailedError(f"another host still runs in the control group {self._cgroup}")

    def fail(self) -> None:
        """As without power: its peers hear nothing of it.  It may boot again."""
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                init = self.init()
                # Dying processes would still close their connections.
                subprocess.run(
                    ["nsenter", "--net", f"--target={init}", *_PULL_CABLES.split()], check=False
                )
                os.kill(init, signal.SIGKILL)
            self._process.kill()
            self._process.wait()
        cgroups.remove(self._cgroup)

    def init(self) -> int:
        """Its process 1, as seen from this machine.  Raises ProcessLookupError."""
        assert self._process is not None
        pid = self._process.pid
        if self._process.poll() is not None:
            # By now, another process of this machine may have that id.
            raise ProcessLookupError(pid)
        try:
            return int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])
        except (FileNotFoundError, IndexError) as error:
            raise ProcessLookupError(pid) from error

    def is_off(self) -> bool:
        """It runs nothing on the host: a shutdown sends SIGSTOP, and nsenter would stop for good."""
        try:
            self.init()
        except ProcessLookupError:
            return True
        return False

    def tried(
        self, *argv: str, data: bytes = b"", timeout_s: float = _LONGEST_S
    ) -> tuple[int, str]:
        """Exit status, and all that a command on the host wrote."""
        try:
            enter = ["nsenter", "--all", "--target", str(self.init()), "env", "-i", "--chdir=/"]
        except ProcessLookupError:
            return 255, f"the host is off\n{self._console()}"
        enter += [f"PATH={_PATH}", "HOME=/root", "DEBIAN_FRONTEND=noninteractive", "LC_ALL=C.UTF-8"]
        done = subprocess.run(
            [*enter, *argv],
            input=data,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=stretch(timeout_s),
            check=False,
        )
        return done.returncode, done.stdout.decode(errors="replace")

    def run(self, *argv: str, data: bytes = b"", timeout_s: float = _LONGEST_S) -> str:
        """What a command on the host wrote.  Raises FailedError."""
        status, said = self.tried(*argv, data=data, timeout_s=timeout_s)
        if status:
            raise FailedError(f"{' '.join(argv)}: status {status}\n{said}")
        return said

    def eventually(
        self, what: str, check: Callable[[], object], timeout_s: float = _LONGEST_S
    ) -> None:
        """Returns when `check()` is true.  Raises FailedError."""
        if not any(check() for _ in attempts(timeout_s)):
            raise FailedError(f"not so within {stretch(timeout_s):g} s: {what}\n{self._console()}")

    def _console(self) -> str:
        return (self._folder / "console").read_text(errors="replace")[-2000:]


class Booted(Host):
    """A host that is made of this machine's files; `booted` makes it."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        #: what is put here the host sees in /given
        self.given = folder / "given"
        for name in ("upper", "work", "root", "docker", "containerd", "given"):
            (folder / name).mkdir()
        self._prepare(folder / "upper")

    def _prepare(self, upper: Path) -> None:
        """What differs from this machine before the first boot."""
        units = upper / "etc/systemd/system"
        for name in ("multi-user.target.wants", "timers.target.wants"):
            (units / name).mkdir(parents=True)
            os.setxattr(units / name, "trusted.overlay.opaque", b"y")
        for unit in _ENABLED:
            (units / "multi-user.target.wants" / unit).symlink_to(f"/lib/systemd/system/{unit}")
        (units / "docker.service.d").mkdir()
        (units / "docker.service.d/cgroups.conf").write_text(FREE_CGROUPS)
        # Whom this machine's docker command asks is nothing to the host's.
        (upper / "root/.docker").mkdir(parents=True)
        os.setxattr(upper / "root/.docker", "trusted.overlay.opaque", b"y")
        (upper / "root").chmod(0o700)
        (upper / "etc/docker").mkdir()
        settings = {"cgroup-parent": self._cgroup, **stores.build_settings(stores.DEFAULT)}
        (upper / "etc/docker/daemon.json").write_text(json.dumps(settings))
        (upper / "etc/dpkg/dpkg.cfg.d").mkdir(parents=True)
        (upper / "etc/dpkg/dpkg.cfg.d/quick").write_text("force-unsafe-io\n")
        # Without lists of packages apt starts fifty times as fast; it could fetch nothing anyway.
        (upper / "var/lib/apt/lists").mkdir(parents=True)
        os.setxattr(upper / "var/lib/apt/lists", "trusted.overlay.opaque", b"y")
        # An index of all manuals takes longer than everything else.
        (upper / "usr/bin").mkdir(parents=True)
        (upper / "usr/bin/mandb").symlink_to("true")
        # A machine may forbid packages to start services; a whiteout hides that.
        (upper / "usr/sbin").mkdir()
        os.mknod(upper / "usr/sbin/policy-rc.d", 0o600, os.makedev(0, 0))

    def boot(self) -> None:
        """Returns when the engine answers."""
        self._clear_cgroup()
        self._start("sh", "-c", _START, str(self._folder), self._cgroup, str(RELEASED_VENV))
        self.eventually("the engine answers", lambda: self.tried("docker", "version")[0] == 0)
        self.run("ip", "link", "add", "up0", "type", "veth", "peer", "name", "nowhere")
        for link in ("up0", "nowhere"):
            self.run("ip", "link", "set", link, "up")
        self.run("ip", "addr", "add", f"{ADDRESS}/24", "dev", "up0")
        if self.tried("docker", "image", "inspect", "busybox")[0]:
            self.run("docker", "import", "-", "busybox:latest", data=busybox_tar())

    def connect(self, other: Booted) -> None:
        """A cable between the two, until one of them fails.  The other host gets `NEIGHBOUR`."""
        for host in (self, other):
            host.tried("ip", "link", "del", "up0")
        ends = f"up0 netns {self.init()} type veth peer name up0 netns {other.init()}"
        subprocess.run(["ip", "link", "add", *ends.split()], check=True)
        for host, address in ((self, ADDRESS), (other, NEIGHBOUR)):
            host.run("ip", "addr", "add", f"{address}/24", "dev", "up0")
            host.run("ip", "link", "set", "up0", "up")

    def plug(self, switch: int, address: str) -> None:
        """A cable to the bridge `lan` in the network namespace of process `switch`, until it fails."""
        enter = ("nsenter", "--net", "--target", str(switch))
        port = f"p{self.init()}"
        self.run("ip", "link", "del", "up0")
        cable = f"ip link add {port} master lan up type veth peer name up0 netns {self.init()}"
        subprocess.run([*enter, *cable.split()], check=True)
        self.run("sh", "-ec", f"ip addr add {address}/24 dev up0; ip link set up0 up")

    def power_off(self) -> None:
        """In order; it may boot again."""
        assert self._process is not None
        self.tried("systemctl", "poweroff")
        self._process.wait(stretch(120))
        self.fail()

    def end(self) -> None:
        """Nothing is left on this machine."""
        self.fail()
        shutil.rmtree(self._folder)

    def changed(self, word: str) -> set[str]:
        """Files and folders with this word in their names that this machine has not."""
        upper = self._folder / "upper"
        return {str(path.relative_to(upper)) for path in upper.rglob(f"*{word}*")}


@contextlib.contextmanager
def booted(folder: Path) -> Iterator[Booted]:
    """A host that is on; `folder` is new, and goes with it."""
    folder.mkdir()
    host = Booted(folder)
    try:
        host.boot()
        yield host
    finally:
        host.end()
