"""Hosts as users have them: a minimal Debian each, with its own files, systemd, networkd and apt.

    with boot_site(folder, "trixie") as site:
        site.install_command(newest())
        site.swarmd("node", "add", "--install-engine", "--package", ..., *site.logins)

h1, h2, h3 and a laptop share a switch.  Its router leads to an office, and nowhere else.  The user
`ops` logs in everywhere from the laptop, and has sudo.  A host that reboots comes back by itself.
At the end the journals must show that no unit has failed, timed out or been killed.

Unlike real hosts these share a kernel, a clock and a page cache.  They have no udev, so a pool
needs `--size`.
"""

import contextlib
import json
import os
import re
import shlex
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.booted import FREE_CGROUPS, Host
from tools.lab import stores
from tools.lab.shell import sh

#: What `tools/get-hosts` has made for each suite.
IMAGES = Path(__file__).parents[2] / ".hosts"
ADDRESSES = {"h1": "192.0.2.11", "h2": "192.0.2.12", "h3": "192.0.2.13", "laptop": "192.0.2.100"}
#: Hosts that take the place of lost ones.
SPARE_ADDRESSES = {"h4": "192.0.2.14", "h5": "192.0.2.15", "h6": "192.0.2.16"}
#: A client behind the router, within the range of a default swarm's ingress network.
OFFICE_ADDRESS = "10.0.5.20"
FLOATING_ADDRESS = "192.0.2.200"
COMMAND_TIMEOUT_S = 600.0

_ROUTER = f"""
ip link set lo up
ip link add lan address 02:00:00:00:00:01 up type bridge
ip addr add 192.0.2.1/24 dev lan
ip link add office up type veth peer name eth0 netns $0
ip addr add 10.0.5.1/24 dev office
echo 1 >/proc/sys/net/ipv4/ip_forward
nsenter --net --target $0 sh -ec '
  ip link set lo up; ip link set eth0 up
  ip addr add {OFFICE_ADDRESS}/24 dev eth0; ip route add default via 10.0.5.1'
"""
#: One file for all hosts, which goes with the namespace.  Deleting their files can take minutes.
_DISK = """
truncate --size=32G $0.img; mkfs.ext4 -q -O ^has_journal $0.img
mkdir $0; mount -o loop,noinit_itable $0.img $0; rm $0.img
"""
#: $0 is the host's folder, $1 its control group, $2 its name, $3 apt's repository and $4 the folder
#: with the tests' files.  The host sees its group as the root of each tree, so two systemds never
#: meet.  With three shares it outweighs a single process.
_START = """
set -e
mount --make-rprivate /
mkdir -p /run/systemd && mount -t tmpfs tmpfs /run/systemd
for tree in /sys/fs/cgroup /sys/fs/cgroup/*; do
  [ -e $tree/cgroup.procs ] && [ ! -L $tree ] || continue
  mkdir -p $tree$1
  for file in cpuset.cpus cpuset.mems; do [ ! -e $tree/$file ] || cat $tree/$file >$tree$1/$file; done
  [ ! -e $tree/cpu.shares ] || echo 3072 >$tree$1/cpu.shares
  echo $$ >$tree$1/cgroup.procs
  [ $tree != /sys/fs/cgroup ] || break
done
ip link del vb-$2 2>/dev/null || true
exec systemd-nspawn --quiet --boot --directory="$0/root" --machine=$2 --network-bridge=lan \
  --register=no --keep-unit --link-journal=no --console=pipe --resolv-conf=off --timezone=off \
  --capability=all --drop-capability=CAP_SYS_TIME,CAP_SYS_MODULE --system-call-filter="@keyring bpf" \
  --bind-ro="$3:/srv/apt" --bind-ro="$4:/given" -- SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1
"""
_NETWORK = "[Match]\nName=host0\n[Network]\nAddress={}/24\nGateway=192.0.2.1\n"
#: Nothing else creates these files for a pool.
_LOOP_UNIT = """\
[Unit]
DefaultDependencies=no
Before=local-fs-pre.target
Wants=local-fs-pre.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=mknod -m 600 /dev/loop-control c 10 237
ExecStart=sh -ec 'for n in $$(seq 0 63); do mknod -m 600 /dev/loop$$n b 7 $$n; done'
[Install]
WantedBy=sysinit.target
"""
#: The exit status of systemd-nspawn when its guest reboots.
_REBOOT_STATUS = 133
#: A reboot takes long enough for the other hosts to miss this one.
_FIRMWARE_S = 5.0
#: So much of a traceback is in the failure, because the journals may be gone when it is read.
_TRACEBACK_LINES = 40
_TROUBLE = re.compile(
    r" systemd\[1\]: .*(Failed with result|Failed to start|[Tt]imed out|Killing process"
    r"|Watchdog timeout|code=(killed|dumped)|ordering cycle|Failed unmounting)|\]: Traceback"
)


class DebianHost(Host):
    """One host of a `Site`."""

    def __init__(self, folder: Path, name: str, image: Path, given: Path, router: int) -> None:
        """`folder` is on the disk that only the mount namespace of process `router` has."""
        super().__init__(Path(f"/proc/{router}/root{folder}"))
        self.name = name
        self.address = (ADDRESSES | SPARE_ADDRESSES)[name]
        self.root = self._folder / "root"
        self._enter = _enter(router)
        self._inner_root = folder / "root"
        self._boot_arguments = (str(folder), self._cgroup, name, str(image / "apt"), str(given))
        self._has_power = threading.Event()
        self._power_supply: threading.Thread | None = None
        self._folder.mkdir()
        sh(*self._enter, "cp", "--archive", str(image / "root"), str(self._inner_root))
        self._configure()

    def _configure(self) -> None:
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/machine-id", f"{os.urandom(16).hex()}\n")
        names = {"localhost": "127.0.0.1"} | ADDRESSES | SPARE_ADDRESSES
        self.write("/etc/hosts", "".join(f"{names[name]} {name}\n" for name in names))
        self.write("/etc/systemd/network/10-host0.network", _NETWORK.format(self.address))
        self.write("/etc/systemd/system/docker.service.d/cgroups.conf", FREE_CGROUPS)
        self.write("/etc/docker/daemon.json", json.dumps(stores.build_settings(stores.DEFAULT)))
        self.write("/etc/systemd/system/loop-devices.service", _LOOP_UNIT)
        sh(
            *self._enter,
            "systemctl",
            f"--root={self._inner_root}",
            "--quiet",
            "enable",
            "loop-devices",
        )

    def write(self, path: str, text: str) -> None:
        """Create a file on its disk, with the folders above it."""
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    @property
    def network(self) -> str:
        """The path of its network namespace, during this boot."""
        return f"/proc/{self.init()}/ns/net"

    def apt(self, *args: str) -> str:
        """The output of apt-get.  Where needrestart is installed, it restarts services unasked."""
        script = 'apt-get -qq update; NEEDRESTART_MODE=a exec apt-get --yes "$@"'
        return self.run("sh", "-ec", script, "sh", *args, timeout_s=COMMAND_TIMEOUT_S)

    def list_helpers(self) -> dict[str, str]:
        """The main process of each unit of swarmd's helpers, by the unit's name."""
        show = ("systemctl", "show", "--property=Id,MainPID", "swarmd-*.service")
        units = (
            dict(line.split("=") for line in unit.split())
            for unit in self.run(*show).split("\n\n")
            if unit
        )
        return {unit["Id"].removesuffix(".service"): unit["MainPID"] for unit in units}

    def power_on(self) -> None:
        """Begin to boot; see `await_boot`."""
        self._clear_cgroup()
        self._has_power.set()
        started = threading.Event()

        def supply_power() -> None:
            while self._has_power.is_set():
                process = self._start("sh", "-c", _START, *self._boot_arguments, enter=self._enter)
                started.set()
                if process.wait() != _REBOOT_STATUS:
                    return
                self._clear_cgroup()
                threading.Event().wait(_FIRMWARE_S)

        self._power_supply = threading.Thread(target=supply_power, daemon=True)
        self._power_supply.start()
        started.wait()

    def await_boot(self) -> None:
        """Returns when systemd has started all units."""
        self.eventually(
            f"{self.name} has booted",
            lambda: re.search("running|degraded", self.tried("systemctl", "is-system-running")[1]),
        )

    def reboot(self) -> None:
        """As its administrator does it.  Returns when the host is back."""
        before = self._process
        # A command that is still on the host when the shutdown ends would never return.
        self.run(
            "systemd-run",
            "--quiet",
            "--on-active=0.1",
            "--timer-property=AccuracySec=0.1",
            "systemctl",
            "reboot",
        )
        self.eventually(
            f"{self.name} reboots", lambda: self._process is not before, COMMAND_TIMEOUT_S
        )
        self.await_boot()

    def fail(self) -> None:
        """See `Host`."""
        self._has_power.clear()
        while self._power_supply and self._power_supply.is_alive():
            super().fail()
            self._power_supply.join(0.1)
        super().fail()

    def read_journal(self, *matches: str) -> list[str]:
        """The messages of all boots, also while it is off.  The arguments are journalctl's."""
        if not self.is_off():
            self.run("journalctl", "--sync")
        read = ("journalctl", f"--directory={self._inner_root}/var/log/journal")
        return sh(*self._enter, *read, *matches).splitlines()

    def list_troubles(self) -> list[str]:
        """The units that have failed, timed out or been killed, and any traceback."""
        lines = self.read_journal()
        assert any(" systemd[1]: " in line for line in lines), f"{self.name} has no journal"
        return [
            "\n".join(lines[number - 1 : number + _TRACEBACK_LINES])
            if "Traceback" in line
            else line
            for number, line in enumerate(lines)
            if _TROUBLE.search(line)
        ]


class Site:
    """Three hosts without an engine, and their administrator's laptop."""

    def __init__(
        self, hosts: list[DebianHost], laptop: DebianHost, given: Path, office: int
    ) -> None:
        self.hosts = hosts
        self.laptop = laptop
        self.logins = [f"ops@{host.name}" for host in hosts]
        #: what is put here, all of them see in /given
        self.given = given
        #: the network namespace of `OFFICE_ADDRESS`
        self.office = f"/proc/{office}/ns/net"
        #: where commands run on the laptop
        self.project = laptop.root / "home/ops/shop"
        self.project.mkdir()

    def find(self, name: str) -> DebianHost:
        """The host of that name."""
        return next(host for host in self.hosts if host.name == name)

    def on_each(self, action: Callable[[DebianHost], object]) -> None:
        """Do something on all hosts at once."""
        with ThreadPoolExecutor() as threads:
            list(threads.map(action, self.hosts))

    def await_holder(self) -> DebianHost:
        """The one host that has the floating address."""

        def list_holders() -> list[DebianHost]:
            return [
                host for host in self.hosts if FLOATING_ADDRESS in host.tried("ip", "address")[1]
            ]

        self.laptop.eventually("one host has the address", lambda: len(list_holders()) == 1)
        return list_holders()[0]

    def update_programs(self, *packages: str) -> None:
        """Reinstall packages on all hosts at once, and wait until HAProxy and keepalived are new."""

        def list_programs(host: DebianHost) -> set[str]:
            helpers = host.list_helpers()
            return {helpers[unit] for unit in helpers if re.search("proxy|keepalived", unit)}

        def update(host: DebianHost) -> None:
            host.eventually("both programs run", lambda: len(list_programs(host)) == 2)
            old = list_programs(host)
            host.apt("install", "--reinstall", *packages)

            def is_updated() -> bool:
                pids = list_programs(host)
                maps = "".join(host.tried("cat", f"/proc/{pid}/maps")[1] for pid in pids)
                return len(pids - old) == len(pids) == 2 and not re.search(r"/usr/.*deleted", maps)

            host.eventually(f"{host.name} runs the new programs", is_updated)

        self.on_each(update)
        self.await_holder()

    def install_command(self, package: Path) -> str:
        """Give the laptop this package's `swarmd`.  Returns the package's path on the laptop."""
        copy = self.given / package.name
        copy.write_bytes(package.read_bytes())
        script = f"""
            rm -rf /opt/swarmd; dpkg --extract /given/{copy.name} /opt/swarmd
            ln -sfn /opt/swarmd/usr/lib/swarmd /usr/lib/swarmd
            ln -sf /opt/swarmd/usr/bin/swarmd /usr/local/bin
        """
        self.laptop.run("sh", "-ec", script)
        return f"/given/{copy.name}"

    def try_swarmd(self, *args: str) -> tuple[int, str]:
        """Exit status and output of a command that `ops` types in the project's folder."""
        command = f"cd shop && {shlex.join(('swarmd', *args))}"
        as_user = ("runuser", "--login", "ops", "--command", command)
        status, output = self.laptop.tried(*as_user, timeout_s=COMMAND_TIMEOUT_S)
        return status, re.sub(r"(?m)^Using the manager .*\n", "", output)

    def swarmd(self, *args: str, status: int = 0) -> str:
        """The output of such a command, which must end with `status`."""
        actual, output = self.try_swarmd(*args)
        print(f"$ swarmd {shlex.join(args)}\n{output}")  # noqa: T201 - for a failure
        assert actual == status, output
        return output


def _enter(pid: int) -> tuple[str, ...]:
    return ("nsenter", "--net", "--mount", f"--target={pid}")


@contextlib.contextmanager
def _hold_namespaces() -> Iterator[int]:
    """A process with an empty network, and mounts of its own."""
    hold = ["unshare", "--net", "--mount", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline()
        yield process.pid


@contextlib.contextmanager
def boot_site(
    folder: Path, suite: str, expected: str = "", *, has_spares: bool = False
) -> Iterator[Site]:
    """Hosts of `bookworm` or `trixie`, which have booted.

    Fails if their journals tell of trouble, unless that is with the `expected` unit.
    With `has_spares`, h4 to h6 are among the hosts too.
    """
    image = (IMAGES / suite).resolve()
    given = folder / "given"
    disk = folder / "disk"
    if not (image / "built").exists():
        pytest.fail(f"no files for hosts in {image}: run `make .hosts/{suite}/built`")
    given.mkdir()
    names = SPARE_ADDRESSES | ADDRESSES if has_spares else ADDRESSES
    with contextlib.ExitStack() as stack:
        router, office = (stack.enter_context(_hold_namespaces()) for _ in range(2))
        sh(*_enter(router), "sh", "-ec", _ROUTER, str(office))
        sh(*_enter(router), "sh", "-ec", _DISK, str(disk))
        machines = []
        for name in names:
            # A host's control group is named after its folder, and another test may run meanwhile.
            machine = DebianHost(disk / f"site{os.getpid()}-{name}", name, image, given, router)
            stack.callback(machine.fail)
            machine.power_on()
            machines.append(machine)
        for machine in machines:
            machine.await_boot()
        *hosts, laptop = machines
        try:
            yield Site(hosts, laptop, given, office)
            troubles = [trouble for host in hosts for trouble in host.list_troubles()]
            troubles = [line for line in troubles if not (expected and f" {expected}" in line)]
            assert not troubles, "\n".join(troubles)
        except BaseException:
            for host in hosts:
                (folder / f"{host.name}.journal").write_text("\n".join(host.read_journal()))
            print(f"The hosts' journals are in {folder}.")  # noqa: T201 - for a failure
            raise
