"""Locks this process into a root that has only the host's programs, and drops its privileges.

The root is a tmpfs in a private mount namespace, so it vanishes with the process.  It has no
/proc, and none of the host's data or sockets.  The network stays the host's.
"""

import ctypes
import os
import resource
import signal
import socket
import stat
import sys
from collections.abc import Mapping
from pathlib import Path

from swarmd.errors import PreconditionError

#: No distribution assigns this uid.  If the process ran as `nobody`, the proxy could trace it.
_UID = 65521
_NAME = "swarmd"
_ROOT_OPTIONS = f"size=512m,nr_inodes=200k,mode=700,uid={_UID},gid={_UID}"
_MAX_DATA_BYTES = 1 << 30
_PROGRAMS = ("bin", "lib", "lib64", "libexec", "share/zoneinfo")
#: The system-wide policy for TLS on Red Hat's family.
_TLS_POLICY = ("/etc/crypto-policies", "/usr/share/crypto-policies", "/etc/pki/tls/openssl.cnf")
_PACKAGE = Path(__file__).parents[1]
_DEVICES = ("/dev/null", "/dev/urandom")

_CLONE_NEWNS = 0x20000
_CLONE_NEWUTS = 0x4000000
_CLONE_NEWIPC = 0x8000000
_MS_RDONLY = 0x1
_MS_NOSUID = 0x2
_MS_NODEV = 0x4
_MS_REMOUNT = 0x20
_MS_BIND = 0x1000
_MS_REC = 0x4000
_MS_SLAVE = 0x80000
_PR_SET_PDEATHSIG = 1
_PR_SET_NO_NEW_PRIVS = 38

_libc = ctypes.CDLL(None, use_errno=True)


def enter_sandbox(root: Path, sockets: Mapping[str, Path]) -> None:
    """Create the folder `root` and enter it.  `sockets` maps paths inside to the host's sockets.

    The process then owns `/`, which is its home, `/etc` and `/tmp`.  Raises SwarmError or OSError.
    """
    _check_readable()
    _check(_libc.unshare(_CLONE_NEWNS | _CLONE_NEWUTS | _CLONE_NEWIPC), "unshare")
    _mount("none", Path("/"), _MS_REC | _MS_SLAVE)
    # The name is fixed because the files of mounted folders record which host has sent them.
    socket.sethostname(_NAME)
    os.umask(0o022)
    root.mkdir()
    _mount("tmpfs", root, _MS_NOSUID | _MS_NODEV, _ROOT_OPTIONS)
    for name in ("etc", "tmp"):
        (root / name).mkdir()
        os.chown(root / name, _UID, _UID)
    (root / "etc/passwd").write_text(f"{_NAME}:x:{_UID}:{_UID}::/:/bin/sh\n")
    for path in (*_list_program_paths(), *_DEVICES):
        _bind(Path(path), root / path.lstrip("/"))
    for path, source in sockets.items():
        os.chown(source, _UID, _UID)
        _bind(source, root / path.lstrip("/"))
    os.chroot(root)
    os.chdir("/")
    _drop_privileges()


def _check_readable() -> None:
    """Check that Python can still import modules after it has dropped its privileges."""
    for folder in (_PACKAGE, Path(ctypes.__file__).parent):
        if folder.exists() and not folder.stat().st_mode & stat.S_IROTH:
            raise PreconditionError(
                f"user {_UID} cannot read {folder}: make the whole installation readable for all "
                "users, on each manager"
            )


def _list_program_paths() -> list[str]:
    """Return the host's programs and libraries, and Python's import paths, with parents first."""
    system = (f"{prefix}/{name}" for prefix in ("", "/usr") for name in _PROGRAMS)
    paths = {*system, *_TLS_POLICY, *sys.path, f"{sys.base_prefix}/lib", str(_PACKAGE)}
    return sorted(path for path in paths - {"/"} if path.startswith("/") and Path(path).exists())


def _bind(source: Path, target: Path) -> None:
    if not target.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            target.mkdir()
        else:
            target.touch()
    _mount(str(source), target, _MS_BIND)
    _mount("none", target, _MS_REMOUNT | _MS_BIND | _MS_RDONLY | _MS_NOSUID)


def _drop_privileges() -> None:
    resource.setrlimit(resource.RLIMIT_DATA, (_MAX_DATA_BYTES, _MAX_DATA_BYTES))
    os.setgroups([])
    os.setgid(_UID)
    os.setuid(_UID)
    # A change of user clears the signal that ends this process with its parent.
    for option, value in ((_PR_SET_NO_NEW_PRIVS, 1), (_PR_SET_PDEATHSIG, signal.SIGKILL)):
        _check(_libc.prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))), "prctl")


def _mount(source: str, target: Path, flags: int, options: str = "") -> None:
    # For a tmpfs the name is also the file system's type, which the other mounts ignore.
    name = os.fsencode(source)
    result = _libc.mount(name, bytes(target), name, ctypes.c_ulong(flags), options.encode())
    _check(result, f"mount {target}")


def _check(result: int, call: str) -> None:
    if result:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), call)
