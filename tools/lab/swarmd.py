"""Controls a host's swarmd from outside: starts, queries, stops and kills it.

It lives in the host and not in the process that started it: only `end`, a power failure or the end
of the lab ends it.  Its state is on the host's disk and survives a power failure.
"""

import json
import signal
import sys
from collections.abc import Collection
from pathlib import Path

from tools.lab.clock import WallClock
from tools.lab.lab import Lab
from tools.lab.processes import comes_up, end, find
from tools.lab.shell import LabError
from tools.lab.unix_http import answers, call

#: The latest release's Python and libraries.  All released versions run with these.
RELEASED_VENV = Path(__file__).resolve().parents[2] / ".hosts/released/venv"
_START_S = 60.0
_END_S = 30.0
_CALL_S = 30.0
#: As `start` writes its command line.
_MARKS = (b"daemon", b"--state-dir")


class HostSwarmd:
    """The daemon of one host of a lab."""

    def __init__(self, lab: Lab, host: str) -> None:
        self.host = host
        self._lab = lab
        self._folder = lab.host_folder(host)
        #: as seen from this machine
        self.socket_path = self._folder / "run" / "swarmd.sock"
        #: as `swarmd --host` and `docker --host` take it
        self.url = f"unix://{self.socket_path}"
        self.log_path = self._folder / "swarmd.log"
        #: the folder of another version's package `swarmd`, for the next start
        self.source: Path | None = None
        #: the program that `make package` built, for the next start
        self.binary: Path | None = None
        #: its own, for the next start; without one it reads the machine's
        self.clock: WallClock | None = None
        #: more flags of `swarmd daemon`, for the next start
        self.flags: tuple[str, ...] = ()
        #: its socket outlasts it, as under systemd, from the next start on
        self.holds_socket = False

    def start(self) -> None:
        """Start it, detached; no error if it runs.  Ready when `await_answer` returns."""
        if self.pid() is not None:
            return
        argv = [
            *self._program(),
            "daemon",
            *("--host", "unix:///run/swarmd.sock"),
            *("--engine", "unix:///run/docker.sock"),
            *("--state-dir", str(self._folder / "swarmd")),
            *self.flags,
        ]
        if self.holds_socket:
            holder = Path(__file__).with_name("held_socket.py")
            argv = [sys.executable, "-P", str(holder), "/run/swarmd.sock", *argv]
        # setsid forks: the daemon is re-parented to the host's init, and survives this program.
        code = 'exec "$@" >>"$0" 2>&1 </dev/null'
        self._lab.run(self.host, ["setsid", "--fork", "sh", "-c", code, str(self.log_path), *argv])

    def _program(self) -> list[str]:
        variables = dict(self.clock.environment()) if self.clock else {}
        python = [sys.executable, "-m", "swarmd"]
        if self.source:
            variables["PYTHONPATH"] = str(self.source)
            # -P: without the present folder, in which there may be this version.
            python = [str(RELEASED_VENV / "bin/python"), "-P", "-m", "swarmd"]
        env = ["env", *(f"{name}={value}" for name, value in variables.items())]
        return [*(env if variables else []), *([str(self.binary)] if self.binary else python)]

    def await_answer(self, longest_s: float = _START_S) -> None:
        """Raises LabError with the end of its log if it died or is silent for too long."""
        if not comes_up(self.answers, lambda: self.pid() is not None, longest_s):
            raise LabError(f"{self.host}: swarmd does not answer\n{self.log_end()}")

    def answers(self) -> bool:
        """Whether `/_ping` is answered now."""
        return answers(self.socket_path)

    def get(self, target: str) -> object:
        """The decoded answer to a GET.  Raises LabError with the daemon's words if it refuses."""
        answer = call(self.socket_path, "GET", target, longest_s=_CALL_S)
        if answer.status != 200:
            raise LabError(f"{self.host}: GET {target}: {answer.status} {answer.body.decode()}")
        return json.loads(answer.body)

    def pid(self) -> int | None:
        """PID as seen from this machine, or None."""
        return find(self._lab.init_pid(self.host), _is_swarmd)

    def end(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Send a signal and wait until it is gone; SIGKILL is a crash.  The containers run on."""
        pid = self.pid()
        if pid is not None and not end(pid, number, _END_S):
            raise LabError(f"{self.host}: swarmd {pid} does not stop")

    def descriptors(self) -> int:
        """Files and sockets that it has open, 0 if it does not run."""
        pid = self.pid()
        return 0 if pid is None else len(list(Path(f"/proc/{pid}/fd").iterdir()))

    def log_end(self) -> str:
        """The last lines it wrote."""
        try:
            return self.log_path.read_text(errors="replace")[-3000:]
        except OSError as error:
            return str(error)


def _is_swarmd(words: Collection[bytes]) -> bool:
    return b"setsid" not in words and b"sh" not in words and all(m in words for m in _MARKS)
