"""The systemd units that make swarmd answer on Docker's socket.  Pure.

A socket is reachable through every hard link to its file.  So the engine's socket gets a second
link, and nothing restarts.  Docker's path links to swarmd's socket while swarmd serves, and to the
engine's otherwise.  One script sets that link. systemd runs it whenever swarmd starts or stops,
even after a crash, and whenever the engine may have bound a new socket.

Containers that have mounted swarmd's socket do not see the link change.  While swarmd is down,
`systemd-socket-proxyd` forwards their connections to the engine.
"""

from collections.abc import Mapping

from swarmd.api.socket_activation import FRONT

#: The docker command's default socket.
DOCKER = "/run/docker.sock"
SCRIPT = "swarmd-front.sh"
SOCKET = "swarmd-front.socket"
FALLBACK = "swarmd-front-engine.service"
#: Drop-ins for the engine's and swarmd's units, which run the script.
DROP_INS = (
    "docker.socket.d/swarmd-front.conf",
    "docker.service.d/swarmd-front.conf",
    "swarmd.service.d/front.conf",
)
#: The files in /run: a hard link to the engine's socket, swarmd's socket, a marker that exists
#: while swarmd serves, and the script's lock.
NAMES = ("docker-engine.sock", "docker-swarmd.sock", "docker-swarmd.serves", "docker-swarmd.lock")

_ENGINE_LINK, _SWARMD_LINK, _SERVES, _LOCK = NAMES
_HEADER = "# Written by `swarmd front on`; `swarmd front off` removes it.\n"


def script(run: str) -> str:
    """Return the shell script that points Docker's socket in `run` at swarmd or at the engine.

    swarmd's unit calls it with `serves` once swarmd has started, and with `ends` while it is down.
    The engine's unit calls it with `begins` before the engine starts, and with `began` after it has
    started or stopped.
    """
    return f"""{_HEADER}set -e
docker={run}/docker.sock engine={run}/{_ENGINE_LINK} ours={run}/{_SWARMD_LINK} serves={run}/{_SERVES}
# Whoever can open the lock can hold it, and keep the engine from starting.
umask 077
exec 9>{run}/{_LOCK}
chmod 600 {run}/{_LOCK}
flock 9
same() {{ [ "$1" -ef "$2" ]; }}

case "$1" in
serves) : >"$serves" ;;
ends) rm -f "$serves" ;;
esac
# What is there and is not swarmd's, the engine has bound.
if [ -S "$docker" ] && ! same "$docker" "$ours" && ! same "$docker" "$engine"; then
  ln -f "$docker" "$engine"
fi

is_swarmd_s() {{
  [ ! -e "$serves" ] || return 0
  # Containers that the engine starts by itself mount what they find here.  Nobody is answered before
  # it has begun, so clients lose nothing, unless its unit has a command that waits for an answer.
  [ "$1" = begins ] && same "$docker" "$engine" && systemctl --quiet is-active {SOCKET} &&
    systemctl --quiet is-enabled swarmd.service &&
    ! systemctl show --property=ExecStartPost docker.service | grep -v {SCRIPT} | grep -q path=
}}
if is_swarmd_s "$1"; then
  chown --reference="$engine" "$ours"
  chmod --reference="$engine" "$ours"
  same "$docker" "$ours" || ln -f "$ours" "$docker"
elif same "$docker" "$ours"; then
  ln -f "$engine" "$docker"
fi
"""


def units(folder: str, proxy: str) -> Mapping[str, str]:
    """Return the files for `folder` by name, ordered so that a partial installation does no harm.

    `proxy` is the program that passes connections on.
    """
    run = f"/bin/sh {folder}/{SCRIPT}"
    front = f"""[Unit]
Description=Docker's socket, answered by swarmd

[Socket]
ListenStream=/run/{_SWARMD_LINK}
# Until it gets the rights of the engine's.
SocketMode=0600
FileDescriptorName={FRONT}
Service=swarmd.service
# A daemon that cannot start must not cost the socket.
TriggerLimitIntervalSec=0
# The file is made anew: Docker's path must not go on as a name of the old one.
ExecStartPre={run} ends
"""
    fallback = f"""[Unit]
Description=Docker's socket, passed on to the engine while swarmd does not run
# It starts whenever swarmd ends, and a limit would cost the socket, too.
StartLimitIntervalSec=0

[Service]
Sockets={SOCKET}
ExecStart={proxy} /run/{_ENGINE_LINK}
Restart=on-failure
RestartSec=1
"""
    # The "-" lets the engine start even if these commands fail.
    engine_socket = f"""[Socket]
ExecStartPost=-+{run} began
"""
    engine = f"""[Unit]
Wants={SOCKET}
After={SOCKET}

[Service]
ExecStartPre=-+{run} begins
ExecStartPost=-+{run} began
ExecStopPost=-+{run} began
"""
    swarmd = f"""[Unit]
Requires={SOCKET}
After={SOCKET}
StartLimitIntervalSec=0

[Service]
Type=notify
Environment=SWARMD_ENGINE=unix:///run/{_ENGINE_LINK}
ExecStartPre={run} ends
# First: it would take connections that it cannot finish.
ExecStartPost=-/bin/systemctl stop {FALLBACK}
ExecStartPost={run} serves
ExecStopPost=-{run} ends
ExecStopPost=-/bin/systemctl --no-block start {FALLBACK}
"""
    texts = {SOCKET: front, FALLBACK: fallback}
    texts |= zip(DROP_INS, (engine_socket, engine, swarmd), strict=True)
    return {SCRIPT: script("/run")} | {name: _HEADER + text for name, text in texts.items()}
