"""The rows of the table of settings that are container labels.

Every command imports that table.  So values that become structs are plain text here, and are parsed
by `container_options`, which is slow to import.
"""

import re
from collections.abc import Callable
from typing import Any

from swarmd.errors import InvalidArgumentError
from swarmd.model.setting_types import TEXT, Setting, ValueType

NAME_PATTERN = r"[\w.-]+"


def require_match(pattern: str, text: str, advice: str) -> str:
    """Return the text if it matches.  Otherwise raise InvalidArgumentError with the advice."""
    if not re.fullmatch(pattern, text, re.ASCII):
        raise InvalidArgumentError(f'"{text}" is invalid: write {advice}')
    return text


def _pattern_type(pattern: str, advice: str, convert: Callable[[str], Any] = str) -> ValueType:
    return ValueType(
        lambda _label, text: convert(require_match(pattern, text, advice)), pattern=pattern
    )


def _row(name: str, kind: ValueType, text: str, *, has_flag: bool = False) -> Setting:
    return Setting(f"swarmd.{name}", kind, text, of="container", has_flag=has_flag)


_NAME = _pattern_type(NAME_PATTERN, "a name")
_YES_OR_NO = _pattern_type("yes|no", "yes or no", lambda text: text == "yes")
_ROWS = (
    _row(
        "privileged",
        _YES_OR_NO,
        'Run the container privileged ("yes", "no")',
    ),
    _row("devices", TEXT, 'Host devices for the container ("/dev/kvm,/dev/sdb:/dev/data:r")'),
    _row("gpus", TEXT, 'GPUs for the container ("all", "2", "device=0,3")'),
    _row("gpu-driver", _NAME, 'Driver of the GPUs ("nvidia")'),
    _row("gpu-capabilities", TEXT, 'Capabilities that the GPUs need ("compute,video")'),
    _row("network-of", _NAME, 'Share the network namespace of this service ("shop_vpn")'),
    _row("volumes-from", TEXT, 'Mount the volumes of these services ("shop_data:ro,shop_logs")'),
    _row(
        "cpu-shares",
        _pattern_type(r"\d{1,6}", "a weight such as 512", int),
        'Relative CPU weight ("512")',
    ),
    _row(
        "cpuset",
        _pattern_type(r"\d+(-\d+)?(,\d+(-\d+)?)*", "CPUs such as 0-2,4"),
        'CPUs on which the container may run ("0-2,4")',
    ),
    _row(
        "memory-swap",
        _pattern_type(r"-1|\d{1,18}", "a number of bytes, or -1", int),
        'Limit of memory plus swap in bytes, or "-1" for unlimited swap',
    ),
    _row("pid", _pattern_type("host", "host"), 'PID namespace ("host")'),
    _row(
        "ipc",
        _pattern_type("host|shareable|none", "host, shareable or none"),
        'IPC namespace ("host", "shareable", "none")',
    ),
    _row("pid-of", _NAME, 'Share the PID namespace of this service ("shop_app")'),
    _row(
        "ipc-of",
        _NAME,
        'Share the IPC namespace of this service ("shop_app"), which needs swarmd.ipc=shareable',
    ),
    _row(
        "shm-size",
        _pattern_type(r"\d{1,18}", "a number of bytes", int),
        'Size of /dev/shm in bytes ("268435456")',
    ),
    _row("runtime", _NAME, 'Container runtime ("nvidia")'),
    _row(
        "api",
        _pattern_type("discover|none", "discover or none", lambda text: text == "discover"),
        'Give tasks a read-only API socket for service discovery ("discover", "none")',
        has_flag=True,
    ),
    _row(
        "ready",
        TEXT,
        'Send a task traffic only while this probe passes ("http://:8000/up", "tcp://:5432", "none")',
        has_flag=True,
    ),
    _row(
        "live",
        TEXT,
        'Replace a task when this probe fails ("http://:8000/up", "tcp://:5432", "none")',
        has_flag=True,
    ),
    _row(
        "post-start",
        TEXT,
        'Commands to run after the start, as JSON: `[{"command": "touch /up", "user": "root"}]`',
    ),
    _row(
        "pre-stop",
        TEXT,
        'Commands to run before the stop, as JSON: `[{"command": "nginx -s quit"}]`',
    ),
    _row(
        "command-secrets",
        _YES_OR_NO,
        'Fill secrets into the entrypoint, command and health check ("yes", "no")',
    ),
    _row(
        "docker-socket",
        _pattern_type("swarm|engine", "swarm or engine"),
        'What a mount of /var/run/docker.sock shows ("swarm", "engine")',
        has_flag=True,
    ),
)
#: Rows of `settings.SETTINGS`.
SETTINGS = {setting.label: setting for setting in _ROWS}
