"""A disk of its own for a daemon's state, small enough to be filled; a power failure takes it away."""

from tools.lab.lab import Lab

#: Takes what is left, and says how much there is then.
_FILL = 'dd if=/dev/zero of="$0" bs=4k 2>&1; df --output=avail "$0" | tail -1'


class SmallDisk:
    """Of one host; `size` as `mount` takes it."""

    def __init__(self, lab: Lab, host: str, size: str) -> None:
        self._lab = lab
        self._host = host
        folder = lab.host_folder(host) / "swarmd"
        self._ballast = folder / ".ballast"
        folder.mkdir(mode=0o700)
        lab.run(host, ("mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(folder)))

    def fill(self) -> None:
        """Somebody else's file takes the last byte."""
        assert self._run("sh", "-c", _FILL, str(self._ballast)).split()[-1] == "0"

    def free(self) -> None:
        """That file is removed."""
        self._run("rm", "-f", str(self._ballast))

    def _run(self, *argv: str) -> str:
        return self._lab.run(self._host, argv)


class SmallEngineDisk:
    """The same for an engine's images and volumes.  Stop the engine to mount or unmount it."""

    def __init__(self, lab: Lab, host: str) -> None:
        self._lab = lab
        self._host = host
        self._root = str(lab.host_folder(host) / "docker")
        self._disk = f"{self._root}-disk"

    def prepare(self) -> None:
        """Make the disk and copy most files while the engine runs, so that its stop is short."""
        self._run("mkdir", "-p", self._disk)
        self._run("mount", "-t", "tmpfs", "-o", "size=8G", "tmpfs", self._disk)
        # Files may vanish meanwhile.  `mount` copies again.
        self._copy(self._root, self._disk, is_checked=False)

    def mount(self) -> None:
        self._copy(self._root, self._disk)
        self._run("mount", "--bind", self._disk, self._root)

    def unmount(self) -> None:
        self._run("umount", "--lazy", self._root)
        self._copy(self._disk, self._root)
        self._run("umount", "--lazy", self._disk)

    def fill(self) -> None:
        """Shrink it to what it holds, and take the rest."""
        used_kib = int(self._run("df", "-k", "--output=used", self._disk).split()[-1])
        self._run("mount", "-o", f"remount,size={used_kib + 32_768}k", self._disk)
        self._run("sh", "-c", _FILL, f"{self._disk}/.ballast")

    def free(self) -> None:
        self._run("mount", "-o", "remount,size=8G", self._disk)
        self._run("rm", "-f", f"{self._disk}/.ballast")

    def _copy(self, source: str, target: str, *, is_checked: bool = True) -> None:
        argv = ("rsync", "-aHXx", "--modify-window=-1", "--delete", f"{source}/", target)
        self._lab.run(self._host, argv, is_checked=is_checked)

    def _run(self, *argv: str) -> str:
        return self._lab.run(self._host, argv)
