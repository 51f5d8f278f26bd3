"""Turns the flags of `service create` into a ServiceSpec, as Docker's client sends it.  Pure.

What was not asked for is left out, as Go leaves out empty fields.  A policy is sent if any of its
flags is given, with Docker's defaults for its other fields.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any

from swarmd.cli.flags.parse import key_values, swarm_hosts
from swarmd.cli.flags.settings import list_flag_settings, setting_labels
from swarmd.cli.format.tables import Json
from swarmd.defaults import RESTART_DELAY, UPDATE_MONITOR, UPDATE_PARALLELISM
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.capabilities import effective_capabilities
from swarmd.model.containers.container_options import OFF
from swarmd.model.networking.port_addresses import to_label
from swarmd.model.settings import PUBLISH_ON
from swarmd.model.storage.per_slot import expand_per_slot

#: The values by flag name, with "_" for "-".  A flag that was not given is None or empty.
Flags = Mapping[str, Any]

UPDATE_DEFAULTS: Json = {
    "Parallelism": UPDATE_PARALLELISM,
    "FailureAction": "pause",
    "Monitor": UPDATE_MONITOR,
    "MaxFailureRatio": 0,
    "Order": "stop-first",
}
RESTART_DEFAULTS: Json = {"Condition": "any", "Delay": RESTART_DELAY, "MaxAttempts": 0}
#: API field → flag name after "update-" or "rollback-".
UPDATE_FLAGS = {
    "Parallelism": "parallelism",
    "Delay": "delay",
    "Monitor": "monitor",
    "FailureAction": "failure_action",
    "MaxFailureRatio": "max_failure_ratio",
    "Order": "order",
}
RESTART_FLAGS = {
    "Condition": "restart_condition",
    "Delay": "restart_delay",
    "MaxAttempts": "restart_max_attempts",
    "Window": "restart_window",
}
SWAP_FLAGS = {"SwapBytes": "memory_swap", "MemorySwappiness": "memory_swappiness"}
HEALTH_FLAGS = {
    "Interval": "health_interval",
    "Timeout": "health_timeout",
    "StartPeriod": "health_start_period",
    "StartInterval": "health_start_interval",
    "Retries": "health_retries",
}

JOB_MODES = ("ReplicatedJob", "GlobalJob")
_ONLY_REPLICATED = "can only be used with replicated or replicated-job mode"


def create_spec(image: str, args: Sequence[str], flags: Flags, env: Sequence[str]) -> Json:
    """Return the spec that the flags describe.

    `env` are the assignments of the files and flags together, in their order.

    Raises:
        InvalidArgumentError: flags contradict each other.
    """
    mode = service_mode(flags)
    update = policy(flags, "update_")
    rollback = policy(flags, "rollback_")
    if (update or rollback) and any(job in mode for job in JOB_MODES):
        raise InvalidArgumentError("update and rollback configuration is not supported for jobs")
    labels = key_values(flags["label"]) | setting_labels("service", flags)
    ports, publish_labels = to_label(
        chain.from_iterable(flags["publish"]), labels.get(PUBLISH_ON, "")
    )
    spec = {
        **given(Name=flags.get("name")),
        "Labels": labels | publish_labels,
        "TaskTemplate": _task_template(image, args, flags, env),
        "Mode": mode,
        **given(UpdateConfig=update, RollbackConfig=rollback),
        "EndpointSpec": {
            "Mode": (flags.get("endpoint_mode") or "vip").lower(),
            **given(Ports=ports),
        },
    }
    return expand_per_slot(spec)


def given(**members: object) -> Json:
    """Return the keyword arguments whose values are not empty or zero, like Go's `omitempty`."""
    return {name: value for name, value in members.items() if value}


def service_mode(flags: Flags) -> Json:
    """Return the spec's Mode, from --mode, --replicas and --max-concurrent.

    Raises:
        InvalidArgumentError: a count does not go with the mode.
    """
    mode = flags.get("mode") or "replicated"
    replicas = flags.get("replicas")
    concurrent = flags.get("max_concurrent")
    if mode in ("global", "global-job"):
        if replicas is not None:
            raise InvalidArgumentError(f"replicas {_ONLY_REPLICATED}")
        if flags.get("replicas_max_per_node"):
            raise InvalidArgumentError(f"replicas-max-per-node {_ONLY_REPLICATED}")
    if concurrent is not None and mode in ("global", "global-job", "replicated"):
        raise InvalidArgumentError("max-concurrent can only be used with replicated-job mode")
    count = {} if replicas is None else {"Replicas": replicas}
    match mode:
        case "global":
            return {"Global": {}}
        case "global-job":
            return {"GlobalJob": {}}
        case "replicated":
            return {"Replicated": count}
        case "replicated-job":
            at_once = replicas if concurrent is None else concurrent
            job = {"MaxConcurrent": at_once, "TotalCompletions": replicas}
            return {
                "ReplicatedJob": {key: value for key, value in job.items() if value is not None}
            }
    raise InvalidArgumentError(f"Unknown mode: {mode}, only replicated and global supported")


def policy(flags: Flags, prefix: str) -> Json:
    """Return the UpdateConfig or RollbackConfig, which is empty if none of its flags is given."""
    given_fields = asked(flags, {key: prefix + flag for key, flag in UPDATE_FLAGS.items()})
    return {**UPDATE_DEFAULTS, **given_fields} if given_fields else {}


def asked(flags: Flags, members: Mapping[str, str]) -> Json:
    """Return the API fields whose flags the user gave, even with a zero or empty value.

    `members` maps each field to its flag, as in `{"Delay": "restart_delay"}`.
    """
    return {name: flags[flag] for name, flag in members.items() if flags.get(flag) is not None}


def health(flags: Flags) -> Json:
    """Return the Healthcheck, which is empty if no health flag is given.

    Raises InvalidArgumentError if --no-healthcheck is combined with another health flag.
    """
    given_fields = given(**asked(flags, HEALTH_FLAGS))
    command = flags.get("health_cmd")
    if flags.get("no_healthcheck"):
        if given_fields or command:
            raise InvalidArgumentError("--no-healthcheck conflicts with --health-* options")
        return {"Test": ["NONE"]}
    return {**given(Test=["CMD-SHELL", command] if command else None), **given_fields}


def merged_env(assignments: Iterable[str]) -> list[str]:
    """Keep the last assignment of each name, in the order in which they were made."""
    assignments_by_name: dict[str, str] = {}
    for assignment in assignments:
        name = assignment.partition("=")[0]
        assignments_by_name.pop(name, None)
        assignments_by_name[name] = assignment
    return list(assignments_by_name.values())


def _task_template(image: str, args: Sequence[str], flags: Flags, env: Sequence[str]) -> Json:
    restart = asked(flags, RESTART_FLAGS)
    driver = flags.get("log_driver")
    return {
        "ContainerSpec": _container_spec(image, args, flags, env),
        **given(Networks=sorted(flags["network"], key=lambda network: network["Target"])),
        "Resources": {
            "Limits": given(
                NanoCPUs=flags.get("limit_cpu"),
                MemoryBytes=flags.get("limit_memory"),
                Pids=flags.get("limit_pids"),
            ),
            "Reservations": given(
                NanoCPUs=flags.get("reserve_cpu"),
                MemoryBytes=flags.get("reserve_memory"),
                GenericResources=list(flags["generic_resource"]),
            ),
            **asked(flags, SWAP_FLAGS),
        },
        **given(RestartPolicy={**RESTART_DEFAULTS, **restart} if restart else None),
        "Placement": given(
            Constraints=list(flags["constraint"]),
            Preferences=list(flags["placement_pref"]),
            MaxReplicas=flags.get("replicas_max_per_node"),
        ),
        **given(
            LogDriver={"Name": driver, **given(Options=key_values(flags["log_opt"]))}
            if driver
            else None
        ),
        "ForceUpdate": 0,
    }


def _container_spec(image: str, args: Sequence[str], flags: Flags, env: Sequence[str]) -> Json:
    added, dropped = effective_capabilities(flags["cap_add"], flags["cap_drop"])
    credentials = flags.get("credential_spec")
    grace = asked(flags, {"StopGracePeriod": "stop_grace_period"})
    return {
        "Image": image,
        "Init": bool(flags.get("init")),
        **given(
            Args=list(args),
            Command=flags.get("entrypoint"),
            Env=merged_env(env),
            Hostname=flags.get("hostname"),
            Labels=with_option_labels(key_values(flags["container_label"]), flags),
            Dir=flags.get("workdir"),
            User=flags.get("user"),
            Groups=list(flags["group"]),
            StopSignal=flags.get("stop_signal"),
            TTY=flags.get("tty"),
            ReadOnly=flags.get("read_only"),
            Mounts=list(flags["mount"]),
            Hosts=swarm_hosts(flags["host"]),
            Healthcheck=health(flags),
            Isolation=flags.get("isolation"),
            Sysctls=key_values(flags["sysctl"]),
            CapabilityAdd=added,
            CapabilityDrop=dropped,
            Ulimits=sorted(flags["ulimit"], key=lambda limit: str(limit["Name"])),
            OomScoreAdj=flags.get("oom_score_adj"),
            Privileges={"CredentialSpec": credentials} if credentials else None,
            Secrets=list(flags["secret"]),
            Configs=list(flags["config"]),
        ),
        **grace,
        "DNSConfig": given(
            Nameservers=list(flags["dns"]),
            Search=list(flags["dns_search"]),
            Options=list(flags["dns_option"]),
        ),
    }


def with_option_labels(labels: dict[str, str], flags: Flags) -> dict[str, str]:
    """Return the container's labels with `--api`, `--ready` and `--live` applied."""
    labels = dict(labels)
    for setting in list_flag_settings("container"):
        flag_name = setting.flag.removeprefix("--").replace("-", "_")
        flag_value = flags.get(flag_name)
        if flag_value == OFF:
            labels.pop(setting.label, None)
        elif flag_value:
            labels[setting.label] = flag_value
    return labels
