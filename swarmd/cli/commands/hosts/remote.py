"""Runs scripts on a host as root, through the system's ssh, and waits for their effects."""

import shlex
import subprocess
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

import click

from swarmd.cli.command import SeveralError
from swarmd.cli.commands.hosts.facts import SURVEY, Facts, facts_of
from swarmd.client import ssh
from swarmd.client.polling import Deadline, pause, poll
from swarmd.errors import ProgramError, SwarmError, UnavailableError
from swarmd.lib.printable import one_line

UNCHANGED = "Nothing was changed."
_NO_ROOT = "swarmd-no-root"
_AS_ROOT = (
    'export PATH="$PATH:/usr/sbin:/sbin"; [ "$(id -u)" != 0 ] || exec sh -c "$0"; '
    f'sudo -n true || {{ echo {_NO_ROOT} >&2; exit 1; }}; exec sudo -n sh -c "$0"'
)
#: Defines the shell function `add`, which installs packages.  It first completes an interrupted
#: installation.  It updates the package lists only if needed, and tolerates a broken source.  It
#: retries by itself, because apt can wait only for dpkg's lock, not for its own. needrestart is
#: suspended, because the swarm may not be able to spare the host yet.
#: The `case` in `get` counts `tries` down.  It repeats apt-get if tries are left (`[1-9]*`) and
#: apt's output (`said`) reports a held lock.  Otherwise it prints that output, and fails.
APT = """set -e
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
tries=60
get() {
  until said=$(LC_ALL=C apt-get --yes -o Dpkg::Options::=--force-confold "$@" 2>&1); do
    case $((tries -= 1)):$said in [1-9]*"Could not get lock"*) sleep 5 ;; *) echo "$said" >&2; return 1 ;; esac
  done
}
add() { dpkg --force-confold --configure -a || true; get install "$@" || { get update || true; get install "$@"; }; }
"""
#: `SURVEY` needs the docker command.  On Debian 13, docker.io has docker-cli only under Recommends.
_ENGINE = """command -v dockerd || add docker.io; command -v docker || add docker-cli
systemctl enable --now docker"""
#: The packages that some features need, each with its program and its feature.
_OPTIONAL = {
    "btrfs-progs": ("btrfs", "mirrors"),
    "git": ("git", "following a branch"),
    "keepalived": ("keepalived", "the floating address"),
    "wireguard-tools": ("wg", "encryption between nodes"),
}
#: Installs one optional package, so that a package that apt lacks does not block the others.
_ADD_OPTIONAL = """command -v apt-get >/dev/null || exit 0
command -v {program} >/dev/null || add --no-install-recommends {package} ||
  echo swarmd-lacks-{package}
"""
_START = "set -e; systemctl start swarmd 2>&1 || [ -S /run/swarmd.sock ]\n"
#: Adds the ssh user to the group docker, because sshd opens swarmd's socket as that user.
_ADMIT = """[ "${SUDO_USER:-root}" = root ] || id -nG "$SUDO_USER" | grep -qw docker ||
  { usermod -aG docker "$SUDO_USER"; echo swarmd-group; }"""
#: Prints the addresses that answer on port 2377.  A refused connection counts as an answer, because
#: nothing listens there before a host has joined.
_PROBE_ADDRESSES = """for to in {}; do
  (said=$(LC_ALL=C timeout 10 bash -c ': </dev/tcp/$0/2377' "$to" 2>&1) ||
    echo "$said" | grep -q refused && echo "$to") &
done; wait"""
_REMEDIES = {
    "Host key verification failed": "its host key is unknown or has changed: run `ssh {}` once",
    "Permission denied": "it refuses your key: run `ssh-copy-id {}`",
}
_SSH_FAILED = 255
#: How many hosts are worked on at once.  This must exceed the number of managers, because in a
#: take-over they have to stop within a heartbeat of each other.
_MAX_PARALLEL_HOSTS = 64
_POLL_INTERVAL_S = 0.5
#: `ufw limit ssh` rejects the sixth connection in 30 seconds, and counts the rejected ones too.
_LOGIN_INTERVAL_S = 10.0
#: How long `wait` stays silent: at its start, and again after each line that it prints.
_QUIET_S = 30.0


def url(name: str) -> str:
    """Return USER@HOST as a URL for `--host`."""
    return f"ssh://{name}"


def build_argv(name: str, script: str) -> tuple[str, ...]:
    """Return the ssh command that runs a script on the host as root."""
    *destination, target = ssh.destination(url(name))
    options = ("-T", "-oRemoteCommand=none", "-oClearAllForwardings=yes")
    timeouts = ("-oConnectTimeout=20", "-oServerAliveInterval=15")
    words = shlex.join(("sh", "-c", _AS_ROOT, script))
    shared = ssh.share_connection(url(name))
    return ("ssh", *options, *timeouts, *shared, *destination, target, words)


def run(name: str, script: str, data: bytes = b"") -> str:
    """Run a script on the host as root, with `data` as its input, and return its output.

    Raises UnavailableError if ssh fails, and ProgramError if the script does.
    """
    *destination, target = ssh.destination(url(name))
    result = subprocess.run(build_argv(name, script), input=data, capture_output=True, check=False)
    stderr = result.stderr.decode(errors="replace").strip()
    if result.returncode == _SSH_FAILED:
        last = stderr.rpartition("\n")[2]
        login = " ".join((*destination[:-1], target))
        remedies = (text for words, text in _REMEDIES.items() if words in last)
        remedy = next(remedies, "check that `ssh {}` works").format(login)
        raise ssh.LoginError(f"cannot log in to {name} ({last.rstrip('.')}): {remedy}.")
    if _NO_ROOT in stderr:
        raise ProgramError(f"{name} is not root: log in as root, or allow sudo without a password.")
    output = result.stdout.decode(errors="replace")
    if result.returncode:
        # A cloud image refuses root on standard output, and names the right user there.
        lines = [*output.strip().splitlines()[-3:], *stderr.splitlines()[-10:]]
        heading = f"a command failed on {name}, with status {result.returncode}:"
        raise ProgramError("\n    ".join([heading, *lines]))
    return output


def run_on_each[T, R](action: Callable[[T], R], items: Iterable[T]) -> list[R]:
    """Call `action` on all items in parallel, and return the results once all calls have ended.

    Raises SeveralError with a line for each distinct failure.
    """
    with ThreadPoolExecutor(_MAX_PARALLEL_HOSTS) as threads:
        futures = [threads.submit(action, item) for item in items]
    errors = [error for future in futures if (error := future.exception())]
    if errors and all(isinstance(error, SwarmError | OSError) for error in errors):
        raise SeveralError(list(dict.fromkeys(map(str, errors))))
    return [future.result() for future in futures]


def survey(name: str) -> Facts:
    """Ask a host about itself."""
    return facts_of(name, run(name, SURVEY))


def survey_all(names: Sequence[str]) -> tuple[list[Facts], list[str]]:
    """Return the facts of the hosts that answer, and the errors of the others.

    The hosts are surveyed one at a time, because ssh may prompt the user.
    """
    hosts = []
    problems = []
    for name in names:
        try:
            hosts.append(survey(name))
        except SwarmError as error:
            problems.append(str(error))
    return hosts, problems


def refuse(problems: Sequence[str]) -> None:
    """Raise SeveralError with the problems, unless all of them are empty."""
    if any(problems):
        raise SeveralError([*dict.fromkeys(filter(None, problems)), UNCHANGED])


def reached(name: str, addresses: Collection[str]) -> list[str]:
    """Return the addresses at which the host reaches the port of the swarm's control traffic."""
    return run(name, _PROBE_ADDRESSES.format(shlex.join(addresses))).split() if addresses else []


def forwarding_trouble(name: str) -> str:
    """Return why ssh cannot forward swarmd's socket from the host, or "" if it can."""
    if ssh.forwards_sockets(url(name)):
        return ""
    return (
        f"{name} does not forward sockets, which all later commands need: set AllowTcpForwarding "
        "and AllowStreamLocalForwarding to yes in its sshd_config, without DisableForwarding, and "
        "do not restrict your key in authorized_keys."
    )


def install_engine(name: str) -> None:
    """Install the distribution's engine if there is none, and start it."""
    say(f"{name}: installing the engine")
    run(name, APT + _ENGINE)


def install_optional(name: str) -> None:
    """Install the programs that some features need, and say which of them apt cannot get."""
    steps = (
        _ADD_OPTIONAL.format(program=program, package=package)
        for package, (program, _) in _OPTIONAL.items()
    )
    output = run(name, APT + "".join(steps)).split()
    for package, (_, feature) in _OPTIONAL.items():
        if f"swarmd-lacks-{package}" in output:
            say(f"{name}: apt cannot install {package}: install it there before you use {feature}")


def start(name: str) -> None:
    """Start swarmd, and let the user of ssh reach its socket."""
    _report_admission(name, run(name, _START + _ADMIT))


def admit_user(name: str) -> None:
    """Let the user of ssh reach swarmd's socket."""
    _report_admission(name, run(name, f"set -e; {_ADMIT}"))


def _report_admission(name: str, output: str) -> None:
    if "swarmd-group" in output:
        say(f"{name}: the user is in the group docker now, which may use swarmd's socket")


def wait(trouble: Callable[[], str], patience_s: float) -> None:
    """Poll `trouble`, which returns an error text, until it returns "".

    The error text is printed if the wait is long.  Raises UnavailableError with the last error text
    after the timeout `patience_s`.
    """

    def ask() -> str:
        try:
            return trouble()
        except ssh.LoginError as error:
            pause(_LOGIN_INTERVAL_S)
            return str(error)
        except (SwarmError, TimeoutError) as error:  # a daemon or a host is starting
            return str(error)

    quiet_period = Deadline(_QUIET_S)
    shown_text = ""
    for text in poll(ask, interval_s=_POLL_INTERVAL_S, timeout_s=patience_s):
        if not text:
            return
        if quiet_period.has_passed and text != shown_text:
            click.echo(one_line(f"Still waiting: {text}"), err=True)
            quiet_period = Deadline(_QUIET_S)
            shown_text = text
    raise UnavailableError(f"after {patience_s:g} seconds, {text}")


def say(text: str) -> None:
    """Print a line of progress.  It is escaped, because parts of it come from the hosts."""
    click.echo(one_line(text))
