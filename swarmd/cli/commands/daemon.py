"""`swarmd daemon`: builds a `DaemonConfig` from flags, and only then imports the daemon."""

import sys
from typing import Any

import click

from swarmd.cli.command import Parsed, Session, command, repeated, switch
from swarmd.cli.flags import parse
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.containers.grants import parse_grant
lazy from swarmd.config import DaemonConfig, KeptLogsConfig
lazy from swarmd.daemon.launch import launch

_LEVELS = ("debug", "info", "warning", "error")
_FORMATS = ("text", "json")


def _parse_port(text: str) -> int:
    if not (text.isascii() and text.isdecimal() and 0 < int(text) < 1 << 16):
        raise InvalidArgumentError("must be a number from 1 to 65535")
    return int(text)


def _parse_size(text: str) -> int:
    size = parse.memory(text)
    if size and size < 1 << 20:
        raise InvalidArgumentError("must be 0, or at least 1m")
    return size


def _parse_days(text: str) -> int:
    if not (text.isascii() and text.isdecimal() and len(text) < 5 and int(text)):
        raise InvalidArgumentError("must be a number from 1 to 9999")
    return int(text)


@command("daemon")
@repeated(
    "--host",
    text="Where the API is served: unix:///path, or tcp://address:port on loopback "
    "(default unix:///run/swarmd.sock)",
)
@click.option(
    "--engine",
    envvar="SWARMD_ENGINE",
    help="The engine's socket (default unix:///var/run/docker.sock; also SWARMD_ENGINE)",
)
@click.option(
    "--state-dir",
    help="Directory for this node's identity, keys and Raft log (default /var/lib/swarmd)",
)
@click.option(
    "--log-level",
    type=Parsed("text", lambda text: _parse_choice(text, _LEVELS)),
    help='Set the logging level ("debug", "info", "warning", "error") (default "info")',
)
@click.option(
    "--log-format",
    type=Parsed("text", lambda text: _parse_choice(text, _FORMATS)),
    help='Set the logging format ("text", "json") (default "text")',
)
@click.option(
    "--swarm-default-advertise-addr",
    help="Set default address or interface for swarm advertised address",
)
@repeated(
    "--node-generic-resource",
    "node_generic_resources",
    text="Advertise user-defined resource (NAME=VALUE)",
)
@repeated(
    "--allow",
    "grants",
    type=Parsed("list", parse_grant),
    text='Allow tasks on this node host access ("privileged", "gpus", "runtime=NAME", "devices", "device=/dev/NAME"), '
    'a manager to run a credential program ("credentials=NAME"), '
    'or the holder of the floating address to run a program ("floating-program=/PATH")',
)
@switch("--allow-secret-copies", text="Let `docker cp` copy the secrets of tasks on this node")
@click.option(
    "--encrypted-port",
    type=Parsed("port", _parse_port),
    help="UDP port for the encrypted traffic between nodes (default 51820)",
)
@click.option(
    "--kept-logs-size",
    type=Parsed("bytes", _parse_size),
    help="Disk space for the compressed logs of ended tasks; 0 keeps none (default 1g)",
)
@click.option(
    "--kept-logs-days",
    type=Parsed("int", _parse_days),
    help="Days for which the logs of ended tasks are kept (default 14)",
)
@click.option(
    "--metrics-addr",
    help="Serve /metrics for Prometheus on this address and port, such as 127.0.0.1:9324",
)
def daemon(session: Session, args: list[str], *, host: tuple[str, ...], **flags: Any) -> None:
    """Run the daemon beside this machine's engine."""
    del session, args
    if sys.platform != "linux":
        raise PreconditionError(
            "the daemon needs Linux: install it on a host with `swarmd node add USER@HOST`"
        )
    # Flags that were not given are left out, so that the defaults of the config classes apply.
    log_flags = {"size_bytes": flags.pop("kept_logs_size"), "days": flags.pop("kept_logs_days")}
    log_settings = {name: value for name, value in log_flags.items() if value is not None}
    kept_logs = KeptLogsConfig(**log_settings)
    settings = {name: value for name, value in {**flags, "hosts": host}.items() if value}
    sys.exit(launch(DaemonConfig(**settings, kept_logs=kept_logs)))


def _parse_choice(text: str, choices: tuple[str, ...]) -> str:
    if text not in choices:
        raise InvalidArgumentError(f"must be one of {', '.join(choices)}")
    return text
