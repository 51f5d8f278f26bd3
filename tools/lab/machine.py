"""A virtual machine on a lab's underlay, with a kernel and a systemd of its own.

It boots what `tools/get-machine` made, and never changes that disk: its writes last until qemu
ends, also over a reboot.  Commands reach it by SSH, from a host of the lab.  It ends with the
process that started it.
"""

import shlex
import subprocess
from pathlib import Path

from tools.lab.lab import Lab
from tools.lab.shell import LabError, sh
from tools.lab.waits import stretch

_QEMU = ("qemu-system-x86_64", "-nodefaults", "-display", "none", "-m", "2048", "-smp", "2")
_KVM = ("-accel", "kvm", "-cpu", "host")
#: With RDRAND, or programs wait for entropy.
_EMULATED = ("-accel", "tcg", "-cpu", "qemu64,+rdrand")
_PROBE_S = 10.0
_RUN_S = 600.0
#: ssh's own status, when it has no connection.
_NO_CONNECTION = 255


class Machine:
    """Takes the name and the address of `host`; commands come from `client`."""

    def __init__(self, lab: Lab, files: Path, host: str, client: str) -> None:
        self.name = host
        self.ip = lab.ip(host)
        self._lab = lab
        self._files = files
        self._client = client
        self._console = lab.host_folder(host) / "console"
        self._process: subprocess.Popen[bytes] | None = None
        self.has_kvm = self._boots_with_kvm()

    def power_on(self) -> None:
        """Returns at once; it is up when `run` succeeds."""
        netns, tap = self._lab.add_tap(self.name)
        words = (
            "root=/dev/vda rw console=ttyS0 net.ifnames=0",
            "no_timer_check",  # on a busy machine that check fails, and the kernel panics
            "quiet mitigations=off cryptomgr.notests lsm=apparmor",  # emulation is slow enough
            "systemd.mask=apparmor.service",  # profiles of other programs; the engine loads its own
            f"systemd.hostname={self.name} ip={self.ip}:::255.255.255.0::eth0:off",
        )
        mac = "52:54:" + ":".join(f"{int(part):02x}" for part in self.ip.split("."))
        self._process = subprocess.Popen(
            [
                *("nsenter", f"--net=/run/netns/{netns}", "setpriv", "--pdeathsig=KILL"),
                *(*_QEMU, *(_KVM if self.has_kvm else _EMULATED)),
                *("-kernel", self._files / "kernel", "-initrd", self._files / "initrd"),
                *("-append", " ".join(words), "-serial", f"file:{self._console}"),
                *("-drive", f"file={self._files / 'disk'},format=raw,if=virtio,snapshot=on"),
                *(
                    "-nic",
                    f"tap,ifname={tap},script=no,downscript=no,model=virtio-net-pci,mac={mac}",
                ),
            ],
            stdin=subprocess.DEVNULL,
        )

    def is_on(self) -> bool:
        """Whether qemu runs."""
        return self._process is not None and self._process.poll() is None

    def end(self) -> None:
        """A power failure; no error if it is off."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def run(self, *argv: str, data: bytes = b"", is_checked: bool = True) -> str:
        """All that a command wrote.  Raises LabError if it fails and is checked, or cannot begin."""
        done = subprocess.run(
            [
                *("nsenter", f"--net=/run/netns/{self._client}"),
                *("ssh", "-F", "none", "-i", self._files / "key", "-oBatchMode=yes"),
                *(
                    "-oStrictHostKeyChecking=no",
                    "-oUserKnownHostsFile=/dev/null",
                    "-oLogLevel=ERROR",
                ),
                *("-oConnectTimeout=30", "-oKexAlgorithms=curve25519-sha256"),
                # Commands share a connection, because a login takes seconds in emulation.
                *(
                    "-oControlMaster=auto",
                    "-oControlPersist=20",
                    "-S",
                    self._console.with_name("ssh"),
                ),
                *(f"root@{self.ip}", shlex.join(argv)),
            ],
            input=data,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=stretch(_RUN_S),
            check=False,
        )
        said = done.stdout.decode(errors="replace")
        if done.returncode and (is_checked or done.returncode == _NO_CONNECTION):
            raise LabError(f"{self.name}: {' '.join(argv)}: status {done.returncode}: {said}")
        return said

    def console(self) -> str:
        """What the kernel and systemd have printed."""
        return self._console.read_text(errors="replace")

    def _boots_with_kvm(self) -> bool:
        """Some machines have a /dev/kvm that runs no ordinary kernel.

        A kernel without a disk panics when it has booted, and that ends qemu.
        """
        kernel = ("-kernel", str(self._files / "kernel"), "-append", "panic=-1", "-no-reboot")
        try:
            sh("timeout", "--signal=KILL", str(_PROBE_S), *_QEMU, *_KVM, *kernel)
        except LabError:
            return False
        return True
