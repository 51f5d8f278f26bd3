"""Lists every key of the Compose formats 2.x and 3.x, with the shape that reads its value.

The tables are in the order in which `stack config` prints the keys.  A key that is in no table is
an error.  A key that is known but has no effect gets a note that says why.

A key of the newer Compose specification is honoured if it has a meaning in a swarm.  Otherwise it
gets a note if nothing is lost without it, and is an error if the service would not be what the user
asked for.
"""

from collections.abc import Mapping

from swarmd.compose.format import shapes
from swarmd.compose.format.json_schema import (
    STRING,
    accepts,
    describe,
    either,
    list_of,
)
from swarmd.compose.format.mounts import volumes
from swarmd.compose.format.ports import ports
from swarmd.compose.format.shapes import (
    boolean,
    count,
    duration,
    each,
    fields,
    integer,
    named,
    options,
    or_null,
    pairs,
    text,
    texts,
    unique,
    without_effect,
)
from swarmd.compose.generated import GENERATE, generator
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.compose.reading.interpolate import plain

#: Service keys of older formats that Docker refuses, with its advice; version 2 may have them.
FORBIDDEN = {
    "volume_driver": (
        "Instead of setting the volume driver on the service, define a volume using the top-level "
        "`volumes` option and specify the driver there."
    ),
}
#: Service keys that make `swarmd up` refuse a project, because ignoring them would change what the
#: user asked for.  Each key maps to the advice in the error.
REFUSED = {
    "models": "a swarm has no model runner: run the model as a service",
    "pre_start": "run these steps as a job, and name it in `depends_on`",
    "provider": "a swarm runs only containers: name an `image`",
    "umask": "set it in the entrypoint, as in `sh -c 'umask 027 && exec PROGRAM'`",
    "use_api_socket": "mount the socket in `volumes`",
}


def is_set(value: object) -> bool:
    """Whether a key of `REFUSED` asks for something.  A umask of 0 does."""
    return bool(value) or (value == 0 and value is not False)


def _ignored(why: str) -> shapes.Shape:
    return without_effect(Severity.IGNORED, why, has_remedy=False)


def _unsupported(remedy: str) -> shapes.Shape:
    return without_effect(Severity.UNSUPPORTED, remedy)


def _impossible(why: str) -> shapes.Shape:
    """Return the shape of an unsupported key for which there is no alternative."""
    return without_effect(Severity.UNSUPPORTED, why, has_remedy=False)


def _translated(value: Json, _at: Place) -> Json:
    """Keep a value as written.  It is checked after the files are merged; see `translation`."""
    return plain(value)


def _compose_only(shape: shapes.Shape, otherwise: shapes.Shape) -> shapes.Shape:
    """Return the shape of a key that only `swarmd up` honours; see `single_host`."""
    return shapes.by_dialect(stack=otherwise, compose=shape)


def _refused(key: str) -> shapes.Shape:
    """Return the shape of a key in `REFUSED`, which only adds a note.

    The key's service may not be deployed at all, so the refusal is left to `notyet`.
    """
    noted = _unsupported(REFUSED[key])

    @accepts(lambda: {"description": f"Not supported: {REFUSED[key]}."})
    def read(value: Json, at: Place) -> Json:
        return noted(value, at) if is_set(value) else plain(value)

    return _compose_only(read, noted)


def _pull_policy(value: Json, at: Place) -> Json:
    honoured = (
        ("missing", "if_not_present", "build", "always", "never") if at.is_compose else ("always",)
    )
    if value not in honoured:
        flag = "--pull always" if at.is_compose else "--resolve-image"
        at.note(Severity.IGNORED, f"nodes pull the images that they lack; see {flag}")
    return plain(value)


def _swap(value: Json, at: Place) -> str:
    """Read a size, or -1 for no limit."""
    return "-1" if str(value) == "-1" else shapes.size(value, at)


@accepts(lambda: describe(shapes.command))
def _test(value: Json, at: Place) -> list[str]:
    if isinstance(value, str):
        return ["CMD-SHELL", str(value)]
    return texts(value, at, expected="must be a string or list")


@accepts(lambda: either(describe(integer), describe(_ULIMIT)))
def _ulimit(value: Json, at: Place) -> Json:
    if not isinstance(value, dict):
        return integer(value, at)
    limit = shapes.mapped(_ULIMIT(value, at), at)
    for name in ("soft", "hard"):
        if name not in limit:
            raise at.mismatch(f"{name} is required")
    return limit


@accepts(lambda: either(list_of(STRING), describe(_SERVICE_NETWORKS)))
def _networks(value: Json, at: Place) -> dict[str, Json]:
    if isinstance(value, list):
        return dict.fromkeys(sorted(unique(value, at)))
    networks = _SERVICE_NETWORKS(shapes.mapped(value, at, "must be a mapping or list"), at)
    return {name: item or None for name, item in shapes.mapped(networks, at).items()}


@accepts(lambda: either(STRING, list_of(either(STRING, describe(_ENV_FILE)))))
def _env_files(value: Json, at: Place) -> list[Json]:
    """Read paths or `{path, required}` entries, and return all of them in the long form."""
    items = [value] if isinstance(value, str) else shapes.listed(value, at, _TEXT_OR_LIST)
    entries: list[Json] = []
    for index, item in enumerate(items):
        place = at / index if isinstance(value, list) else at
        entry = {"path": str(item)} if isinstance(item, str) else _ENV_FILE(item, place)
        entries.append(entry)
    return entries


@accepts(lambda: either(STRING, describe(_EXTENDS)))
def _extends(value: Json, at: Place) -> Json:
    """Read the name of a service, or `{file, service}`."""
    entry = {"service": str(value)} if isinstance(value, str) else _EXTENDS(value, at)
    if "service" not in shapes.mapped(entry, at):
        raise at.mismatch("service is required")
    return entry


@accepts(lambda: list_of(either(STRING, describe(_INCLUDE))))
def _includes(value: Json, at: Place) -> list[Json]:
    """Read paths or `{path, project_directory, env_file}` entries, and return the long form."""
    entries: list[Json] = []
    for index, item in enumerate(shapes.listed(value, at)):
        entry = {"path": [str(item)]} if isinstance(item, str) else _INCLUDE(item, at / index)
        if "path" not in shapes.mapped(entry, at / index):
            raise (at / index).mismatch("path is required")
        entries.append(entry)
    return entries


def _expose(value: Json, at: Place) -> Json:
    """Read `expose`, which has no effect in a swarm or on a single host."""
    items = shapes.listed(value, at)
    return [shapes.text_or_number(item, at / index) for index, item in enumerate(items)]


@accepts(lambda: list_of(either(STRING, describe(_REFERENCE))))
def _references(value: Json, at: Place) -> list[Json]:
    """Read a service's references to secrets or configs."""
    entries: list[Json] = []
    for index, item in enumerate(shapes.listed(value, at)):
        entry = {"source": str(item)} if isinstance(item, str) else _REFERENCE(item, at / index)
        entries.append(entry)
    return entries


def _mode(value: Json, at: Place) -> int:
    """Read permissions, which are a number or a string of octal digits."""
    if isinstance(value, str):
        return shapes.parsed(lambda digits: int(digits, 8), value, at)
    return shapes.permissions(value, at)


def _network_driver(value: Json, at: Place) -> str:
    driver = text(value, at)
    if driver == "bridge" and not at.is_compose:
        at.note(Severity.UNSUPPORTED, "an overlay network is made, which spans all hosts")
    return driver


def _pids(value: Json, at: Place) -> int:
    """Read a limit on the number of processes.  Both -1 and 0 mean no limit."""
    return max(integer(value, at), 0)


@accepts(lambda: either(describe(boolean), describe(_EXTERNAL)))
def _external(value: Json, at: Place) -> Json:
    """Read a boolean, or the deprecated form `{name: ...}`."""
    if not isinstance(value, dict):
        return boolean(value, at)
    return {"name": "", **shapes.mapped(_EXTERNAL(value, at), at)}


_TEXT_OR_LIST = "must be a string or list"
_ULIMIT: shapes.Shape = fields({"soft": integer, "hard": integer}, keeps=("soft", "hard"))
_ENV_FILE: shapes.Shape = fields(
    {"path": text, "required": boolean, "format": shapes.one_of("raw")}, keeps=("required",)
)
_EXTENDS: shapes.Shape = fields({"service": text, "file": text})
_INCLUDE: shapes.Shape = fields(
    {"path": shapes.strings, "project_directory": text, "env_file": shapes.strings}
)
_EXTERNAL: shapes.Shape = fields({"name": text})
_REFERENCE: shapes.Shape = fields(
    {"source": text, "target": text, "uid": text, "gid": text, "mode": _mode}, keeps=("mode",)
)
_SWARM_CHOOSES_ADDRESSES = "addresses are chosen by the swarm"
_FIXED_ADDRESS = without_effect(
    Severity.IGNORED, f"{_SWARM_CHOOSES_ADDRESSES}: use the service's name"
)
_SERVICE_NETWORKS: shapes.Shape = named(
    or_null(
        fields(
            {
                "aliases": unique,
                "driver_opts": options,
                "ipv4_address": _FIXED_ADDRESS,
                "ipv6_address": _FIXED_ADDRESS,
                "link_local_ips": _ignored(_SWARM_CHOOSES_ADDRESSES),
                "mac_address": _ignored(_SWARM_CHOOSES_ADDRESSES),
                "interface_name": _ignored("interfaces are named by the swarm"),
                "priority": _ignored("networks are joined in the order of their names"),
                "use_service_name_alias": _ignored("a service's name always resolves"),
                "gw_priority": _ignored("the gateway is chosen by the swarm"),
            }
        )
    )
)
_HEALTHCHECK = fields(
    {
        "test": _test,
        "timeout": duration,
        "interval": duration,
        "retries": count,
        "start_period": duration,
        "start_interval": duration,
        "disable": boolean,
    },
    keeps=("timeout", "interval", "retries", "start_period", "start_interval"),
)
_UPDATE = fields(
    {
        "parallelism": count,
        "delay": duration,
        "failure_action": text,
        "monitor": duration,
        "max_failure_ratio": shapes.number,
        "order": shapes.one_of("start-first", "stop-first"),
    },
    keeps=("parallelism",),
)
_GENERIC_RESOURCES = each(
    fields({"discrete_resource_spec": fields({"kind": text, "value": count}, keeps=("value",))})
)
_RESOURCES = fields(
    {
        "limits": fields({"cpus": shapes.cpus, "memory": shapes.size, "pids": count}),
        "reservations": fields(
            {
                "cpus": shapes.cpus,
                "memory": shapes.size,
                "generic_resources": _GENERIC_RESOURCES,
                "devices": _translated,
            }
        ),
    },
    keeps=("limits", "reservations"),
)
_DEPLOY = fields(
    {
        "mode": text,
        "replicas": count,
        "labels": pairs,
        "update_config": _UPDATE,
        "rollback_config": _UPDATE,
        "resources": _RESOURCES,
        "restart_policy": fields(
            {"condition": text, "delay": duration, "max_attempts": count, "window": duration},
            keeps=("delay", "max_attempts", "window"),
        ),
        "placement": fields(
            {
                "constraints": texts,
                "preferences": each(fields({"spread": text})),
                "max_replicas_per_node": count,
            }
        ),
        "endpoint_mode": text,
    },
    keeps=("replicas", "update_config", "rollback_config", "restart_policy"),
)
_NOT_PRIVILEGED = "containers of a service have no such privileges in a swarm"
_ONLY_UP = "Docker's stacks drop it, and `swarmd up` honours it"
_NO_NAME = "this name does not resolve: add it to the service's network aliases, or use `swarmd up`"
_HOOK = fields(
    {
        "command": shapes.command,
        "user": text,
        "privileged": boolean,
        "working_dir": text,
        "environment": shapes.environment,
    }
)
#: The keys of a service.
SERVICE_KEYS: Mapping[str, shapes.Shape] = {
    "annotations": _ignored("annotations are not passed to the containers of a service"),
    "attach": boolean,
    "blkio_config": _impossible("services of a swarm have no block I/O limits"),
    "build": _compose_only(
        _translated, _unsupported("images are built only with `stack deploy --build`")
    ),
    "cap_add": unique,
    "cap_drop": unique,
    "cgroupns_mode": _impossible("the engine's default is used"),
    "cgroup": _impossible("the engine's default is used"),
    "cgroup_parent": _impossible("the engine's default is used"),
    "command": shapes.command,
    "configs": _references,
    "container_name": _compose_only(text, without_effect(Severity.DEPRECATED, _NO_NAME)),
    "cpu_count": _ignored("it applies to Windows only"),
    "cpu_percent": _ignored("it applies to Windows only"),
    "cpu_period": count,
    "cpu_quota": integer,
    "cpu_rt_period": _impossible("services of a swarm cannot set it"),
    "cpu_rt_runtime": _impossible("services of a swarm cannot set it"),
    "cpu_shares": count,
    "cpuset": shapes.text_or_number,
    # `reader` moves this key, `mem_limit`, `mem_reservation` and `pids_limit` to deploy.resources.
    "cpus": shapes.cpus,
    "credential_spec": fields({"config": text, "file": text, "registry": text}),
    "depends_on": _translated,
    "deploy": or_null(_DEPLOY),
    "develop": _translated,
    "device_cgroup_rules": _unsupported(f"{_NOT_PRIVILEGED}: name each of the `devices`"),
    "devices": _translated,
    "dns": shapes.strings,
    "dns_opt": unique,
    "dns_search": shapes.strings,
    "domainname": _compose_only(shapes.text_or_number, _unsupported(_ONLY_UP)),
    "entrypoint": shapes.command,
    "environment": shapes.environment,
    "env_file": _env_files,
    "expose": _expose,
    "extends": _extends,
    "external_links": _unsupported("join an external network, in which services have their names"),
    "extra_hosts": shapes.hosts,
    "gpus": _translated,
    "group_add": each(shapes.text_or_number),
    "hostname": text,
    "healthcheck": _HEALTHCHECK,
    "image": text,
    "init": boolean,
    "ipc": _compose_only(text, _unsupported(_ONLY_UP)),
    "isolation": text,
    "labels": pairs,
    "label_file": shapes.strings,
    "links": _translated,
    "logging": fields({"driver": text, "options": options}),
    "mac_address": _impossible(_SWARM_CHOOSES_ADDRESSES),
    "mem_limit": shapes.size,
    "mem_reservation": shapes.size,
    "mem_swappiness": _impossible("services of a swarm cannot set it"),
    "memswap_limit": _swap,
    "models": _refused("models"),
    "network_mode": _translated,
    "networks": _networks,
    "oom_kill_disable": _impossible("services of a swarm cannot set it"),
    "pid": _compose_only(text, _unsupported(_ONLY_UP)),
    "pids_limit": _pids,
    "platform": _ignored("nodes are chosen by what the image offers; see placement"),
    "ports": ports,
    "post_start": _compose_only(each(_HOOK), _unsupported(_ONLY_UP)),
    "pre_start": _refused("pre_start"),
    "pre_stop": _compose_only(each(_HOOK), _unsupported(_ONLY_UP)),
    "privileged": _translated,
    "profiles": unique,
    "provider": _refused("provider"),
    "pull_policy": _pull_policy,
    "pull_refresh_after": _ignored("images are pulled by the nodes that need them"),
    "read_only": boolean,
    # This is used if deploy.restart_policy is absent.  A service with both gets a note.
    "restart": text,
    "runtime": _compose_only(text, _unsupported(_ONLY_UP)),
    "scale": count,
    "secrets": _references,
    "security_opt": _compose_only(unique, _unsupported(_ONLY_UP)),
    "shm_size": _translated,
    "stdin_open": boolean,
    "stop_grace_period": duration,
    "stop_signal": text,
    "storage_opt": _impossible("services of a swarm cannot set it"),
    "sysctls": pairs,
    "tmpfs": _compose_only(shapes.strings, _translated),
    "tty": boolean,
    "ulimits": named(_ulimit),
    "umask": _refused("umask"),
    "use_api_socket": _refused("use_api_socket"),
    "user": text,
    "oom_score_adj": integer,
    "userns_mode": _impossible("the engine's default is used"),
    "uts": _unsupported(f"{_NOT_PRIVILEGED}: write hostname: '{{{{.Node.Hostname}}}}'"),
    "volume_driver": _unsupported("set `driver` on a top-level volume instead"),
    "volumes": volumes,
    "volumes_from": unique,
    "working_dir": text,
}
SERVICE = fields(
    SERVICE_KEYS, keeps=("scale", "privileged", "init", "healthcheck", "stop_grace_period")
)


_POOL = fields(
    {
        "subnet": text,
        "ip_range": text,
        "gateway": text,
        "aux_addresses": options,
    }
)
_NETWORK = fields(
    {
        "name": text,
        "driver": _network_driver,
        "driver_opts": options,
        "ipam": fields({"driver": text, "config": each(_POOL), "options": options}),
        "external": _external,
        "enable_ipv4": _ignored("networks of a swarm have IPv4"),
        "enable_ipv6": boolean,
        "internal": boolean,
        "attachable": boolean,
        "labels": pairs,
    }
)
_VOLUME = fields(
    {
        "name": text,
        "driver": text,
        "driver_opts": options,
        "external": _external,
        "labels": pairs,
        "x-cluster-spec": _ignored("cluster (CSI) volumes are not created by a stack"),
    }
)
_FILE_OBJECT = {
    "name": text,
    "file": text,
    "external": _external,
    "labels": pairs,
    "driver": text,
    "driver_opts": options,
    "template_driver": shapes.one_of("golang"),
    "environment": text,
    "content": text,
}
_SECRET = fields(
    {key: _FILE_OBJECT[key] for key in _FILE_OBJECT if key != "content"} | {GENERATE: generator}
)
_CONFIG = fields(
    {key: _FILE_OBJECT[key] for key in _FILE_OBJECT if not key.startswith("driver")},
    keeps=("content",),
)


def _jobs(value: Json, at: Place) -> Json:
    """Refuse Compose's jobs: a project without them would silently miss its scheduled runs."""
    if value:
        raise at.error(
            "swarmd runs a job as a service: move it to `services`, with `deploy.mode: "
            "replicated-job`, and give its schedule in the label swarmd.schedule"
        )
    return plain(value)


#: A whole file.
FILE = fields(
    {
        "version": _compose_only(shapes.text_or_number, text),
        "name": _compose_only(text, _ignored("the stack is named on the command line")),
        "include": _includes,
        "jobs": accepts(lambda: {"description": "Not supported: write a job as a service."})(_jobs),
        "services": named(SERVICE),
        "networks": named(or_null(_NETWORK)),
        "volumes": named(or_null(_VOLUME)),
        "secrets": named(_SECRET),
        "configs": named(_CONFIG),
        # In a project, this key is harmless.  Only a service that uses a model is refused.
        "models": _compose_only(_translated, _unsupported(REFUSED["models"])),
    },
    keeps=("services",),
    needs=("services",),
)
