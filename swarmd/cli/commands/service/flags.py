"""The flags of `service create` and `service update`, as tables.

Both commands share the flags with a single value.  Where `create` takes a list, `update` takes a
pair of flags, `--x-add` and `--x-rm`.  No flag has a default here: one that was not given stays
None or empty, and the modules `spec` and `update` decide what that means.
"""

import os
from collections.abc import Callable, Iterable
from typing import Any

import click

from swarmd.cli.command import Command, Parsed
from swarmd.cli.flags import mounts, parse, ports
from swarmd.cli.flags.settings import list_flag_settings, setting_options
from swarmd.model.containers.container_options import OFF, PARSERS

#: A flag's value type: its name in the help, and the function that parses a value.
Kind = tuple[str, Callable[[str], Any]]

_TEXT: Kind = ("text", str)
_LIST: Kind = ("list", str)
_UINT: Kind = ("uint", parse.unsigned)
_INT: Kind = ("int", parse.integer)
_FLOAT: Kind = ("float", parse.ratio)
_DURATION: Kind = ("duration", parse.duration)
_POSITIVE_DURATION: Kind = ("duration", parse.positive_duration)
_CPUS: Kind = ("decimal", parse.nano_cpus)
_BYTES: Kind = ("bytes", parse.memory)
_SWAP: Kind = ("bytes", lambda text: -1 if text == "-1" else parse.memory(text))
_WORDS: Kind = ("command", parse.words)
_LABEL: Kind = ("list", parse.label)
_ENV: Kind = ("list", lambda text: parse.env(text, os.environ))
_MOUNT: Kind = ("mount", lambda text: mounts.mount(text, os.getcwd()))  # noqa: PTH109 - pathlib costs start-up
_PORT: Kind = ("port", ports.ports)
_SECRET: Kind = ("secret", lambda text: mounts.file_reference(text, "secret"))
_CONFIG: Kind = ("config", lambda text: mounts.file_reference(text, "config"))


def _make_label_kind(label: str) -> Kind:
    def checked(text: str) -> str:
        PARSERS[label](text or OFF)
        return text or OFF

    return "text", checked


_COMMON_SWITCHES = (
    ("-d --detach", "Exit immediately instead of waiting for the service to converge"),
    ("-q --quiet", "Suppress progress output"),
    ("--with-registry-auth", "Send registry authentication details to swarm agents"),
    (
        "--no-resolve-image",
        "Do not query the registry to resolve image digest and supported platforms",
    ),
    ("--no-healthcheck", "Disable any container-specified HEALTHCHECK"),
    ("-t --tty", "Allocate a pseudo-TTY"),
    ("--read-only", "Mount the container's root filesystem as read only"),
    (
        "--init",
        "Use an init inside each service container to forward signals and reap processes",
    ),
)

_COMMON_VALUES: tuple[tuple[str, Kind, str], ...] = (
    ("-w --workdir", _TEXT, "Working directory inside the container"),
    ("-u --user", _TEXT, "Username or UID (format: <name|uid>[:<group|gid>])"),
    (
        "--credential-spec",
        ("credential-spec", parse.credential_spec),
        "Credential spec for managed service account (Windows only)",
    ),
    ("--hostname", _TEXT, "Container hostname"),
    ("--entrypoint", _WORDS, "Overwrite the default ENTRYPOINT of the image"),
    ("--limit-cpu", _CPUS, "Limit CPUs"),
    ("--limit-memory", _BYTES, "Limit memory"),
    ("--limit-pids", _INT, "Limit maximum number of processes (default 0 = unlimited)"),
    ("--memory-swap", _SWAP, "Swap beside --limit-memory (-1 for unlimited)"),
    ("--memory-swappiness", _INT, "Tune memory swappiness (0-100, or -1 for the host's)"),
    ("--reserve-cpu", _CPUS, "Reserve CPUs"),
    ("--reserve-memory", _BYTES, "Reserve memory"),
    (
        "--stop-grace-period",
        _DURATION,
        "Time to wait before force killing a container",
    ),
    ("--replicas", _UINT, "Number of tasks"),
    (
        "--max-concurrent",
        _UINT,
        "Number of job tasks to run concurrently (default equal to --replicas)",
    ),
    (
        "--replicas-max-per-node",
        _UINT,
        "Maximum number of tasks per node (default 0 = unlimited)",
    ),
    (
        "--restart-condition",
        _TEXT,
        'Restart when condition is met ("none", "on-failure", "any")',
    ),
    ("--restart-delay", _DURATION, "Delay between restart attempts"),
    ("--restart-max-attempts", _UINT, "Maximum number of restarts before giving up"),
    (
        "--restart-window",
        _DURATION,
        "Window used to evaluate the restart policy",
    ),
    (
        "--update-parallelism",
        _UINT,
        "Maximum number of tasks updated simultaneously (0 to update all at once)",
    ),
    ("--update-delay", _DURATION, "Delay between updates"),
    (
        "--update-monitor",
        _DURATION,
        "Duration after each task update to monitor for failure",
    ),
    (
        "--update-failure-action",
        _TEXT,
        'Action on update failure ("pause", "continue", "rollback")',
    ),
    ("--update-max-failure-ratio", _FLOAT, "Failure rate to tolerate during an update"),
    ("--update-order", _TEXT, 'Update order ("start-first", "stop-first")'),
    (
        "--rollback-parallelism",
        _UINT,
        "Maximum number of tasks rolled back simultaneously (0 to roll back all at once)",
    ),
    ("--rollback-delay", _DURATION, "Delay between task rollbacks"),
    (
        "--rollback-monitor",
        _DURATION,
        "Duration after each task rollback to monitor for failure",
    ),
    (
        "--rollback-failure-action",
        _TEXT,
        'Action on rollback failure ("pause", "continue")',
    ),
    ("--rollback-max-failure-ratio", _FLOAT, "Failure rate to tolerate during a rollback"),
    ("--rollback-order", _TEXT, 'Rollback order ("start-first", "stop-first")'),
    ("--endpoint-mode", _TEXT, "Endpoint mode (vip or dnsrr)"),
    ("--log-driver", _TEXT, "Logging driver for service"),
    ("--health-cmd", _TEXT, "Command to run to check health"),
    ("--health-interval", _POSITIVE_DURATION, "Time between running the check"),
    ("--health-timeout", _POSITIVE_DURATION, "Maximum time to allow one check to run"),
    ("--health-retries", _INT, "Consecutive failures needed to report unhealthy"),
    (
        "--health-start-period",
        _POSITIVE_DURATION,
        "Time after the start during which failed checks do not count",
    ),
    (
        "--health-start-interval",
        _POSITIVE_DURATION,
        "Time between running the check during the start period",
    ),
    ("--stop-signal", _TEXT, "Signal to stop the container"),
    ("--isolation", _TEXT, "Service container isolation mode"),
    ("--oom-score-adj", _INT, "Tune host's OOM preferences (-1000 to 1000)"),
    *(
        (setting.flag, _make_label_kind(setting.label), setting.help)
        for setting in list_flag_settings("container")
    ),
)

_COMMON_LISTS: tuple[tuple[str, Kind, str], ...] = (
    ("--cap-add", _LIST, "Add Linux capabilities"),
    ("--cap-drop", _LIST, "Drop Linux capabilities"),
    ("--log-opt", _LIST, "Logging driver options"),
)

#: The pairs --NAME-add and --NAME-rm of `update`.  The kind is that of the value to add.
_PAIRS: tuple[tuple[str, Kind, str], ...] = (
    ("config", _CONFIG, "a config file on a service"),
    ("constraint", _LIST, "a placement constraint"),
    ("container-label", _LABEL, "a container label"),
    ("dns", ("list", parse.ip), "a custom DNS server"),
    ("dns-option", _LIST, "a DNS option"),
    ("dns-search", _LIST, "a custom DNS search domain"),
    ("env", _ENV, "an environment variable"),
    ("generic-resource", ("list", parse.generic_resource), "a generic resource"),
    ("group", _LIST, "a supplementary user group of the container"),
    ("host", ("list", parse.extra_host), 'a custom host-to-IP mapping ("host:ip")'),
    ("label", _LABEL, "a service label"),
    ("mount", _MOUNT, "a mount on a service (removed by its target path)"),
    ("network", ("network", mounts.network), "a network"),
    ("placement-pref", ("pref", parse.placement_preference), "a placement preference"),
    ("publish", _PORT, "a published port (removed by PUBLISHED:TARGET, or by its target)"),
    ("secret", _SECRET, "a secret on a service"),
    ("sysctl", _LIST, "a sysctl option"),
    ("ulimit", ("ulimit", parse.ulimit), "a ulimit option"),
)
#: For these, --NAME-rm parses its value as --NAME-add does.  The others take plain text.
_REMOVED_AS_ADDED = ("placement-pref", "publish")

_CREATE_LISTS: tuple[tuple[str, Kind, str], ...] = (
    ("--config", _CONFIG, "Specify configurations to expose to the service"),
    ("--constraint", _LIST, "Placement constraints"),
    ("--container-label", _LABEL, "Container labels"),
    ("--dns", ("list", parse.ip), "Set custom DNS servers"),
    ("--dns-option", _LIST, "Set DNS options"),
    ("--dns-search", _LIST, "Set custom DNS search domains"),
    ("-e --env", _ENV, "Set environment variables"),
    ("--env-file", _LIST, "Read in a file of environment variables"),
    ("--generic-resource", ("list", parse.generic_resource), "User defined resources"),
    ("--group", _LIST, "Set one or more supplementary user groups for the container"),
    (
        "--host",
        ("list", parse.extra_host),
        "Set one or more custom host-to-IP mappings (host:ip)",
    ),
    ("-l --label", _LABEL, "Service labels"),
    ("--mount", _MOUNT, "Attach a filesystem mount to the service"),
    ("--network", ("network", mounts.network), "Network attachments"),
    ("--placement-pref", ("pref", parse.placement_preference), "Add a placement preference"),
    ("-p --publish", _PORT, "Publish a port on each node: [[ADDRESS:]PUBLISHED:]TARGET[/udp]"),
    ("--secret", _SECRET, "Specify secrets to expose to the service"),
    ("--sysctl", _LIST, "Sysctl options"),
    ("--ulimit", ("ulimit", parse.ulimit), "Ulimit options"),
)


def add_create_flags(command: Command) -> Command:
    """Give `service create` its flags."""
    command.params += [
        *_make_common_options(),
        _make_option(
            "--mode",
            _TEXT,
            'Service mode ("replicated", "global", "replicated-job", "global-job") '
            '(default "replicated")',
        ),
        _make_option("--name", _TEXT, "Service name"),
        *(_make_option(*row, is_list=True) for row in _CREATE_LISTS),
    ]
    return command


def add_update_flags(command: Command) -> Command:
    """Give `service update` its flags."""
    command.params += [
        *_make_common_options(),
        _make_option("--image", _TEXT, "Service image tag"),
        _make_option("--args", _WORDS, "Service command args"),
        _make_switch("--force", "Force update even if no changes require it"),
        _make_switch("--rollback", "Rollback to previous specification"),
        *_make_pair_options(),
    ]
    return command


def _make_common_options() -> Iterable[click.Option]:
    for names, text in _COMMON_SWITCHES:
        yield _make_switch(names, text)
    for row in _COMMON_VALUES:
        yield _make_option(*row)
    for row in _COMMON_LISTS:
        yield _make_option(*row, is_list=True)
    for flag, arguments in setting_options("service"):
        yield click.Option([flag], **arguments)


def _make_pair_options() -> Iterable[click.Option]:
    for name, kind, text in _PAIRS:
        removal_kind = kind if name in _REMOVED_AS_ADDED else _LIST
        yield _make_option(f"--{name}-add", kind, f"Add or update {text}", is_list=True)
        yield _make_option(f"--{name}-rm", removal_kind, f"Remove {text}", is_list=True)


def _make_switch(names: str, text: str) -> click.Option:
    # The default is None, so that `--tty=false` differs from leaving the flag out.
    return click.Option(names.split(), is_flag=True, default=None, help=text)


def _make_option(names: str, kind: Kind, text: str, *, is_list: bool = False) -> click.Option:
    return click.Option(names.split(), type=Parsed(*kind), multiple=is_list, help=text)
