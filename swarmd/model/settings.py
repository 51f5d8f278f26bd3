"""Settings beyond Docker's: `swarmd.*` labels of services, containers, nodes and the swarm.

Labels are the one part of a spec that every client preserves.  Changing a container's label
replaces the tasks; changing another label does not.  Each setting is one row of a table, which
defines its parsing, its check, its flag, its line in docs/reference/settings.md and its entry in
the schema for editors.

A *slot* is one replica of a service.  A *sticky* slot stays on the node with its data, its *home*.
"""

import functools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from swarmd.errors import InvalidArgumentError
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.containers import container_settings
from swarmd.model.deployment import project, rollout
from swarmd.model.labels import ONE_SHOT_LABEL
from swarmd.model.networking.encryption import Encryption
from swarmd.model.routing import routes
from swarmd.model.setting_types import (
    COMMA_LIST,
    COMMAND,
    COUNT,
    DURATION,
    GRACE,
    HOST_ADDRESS,
    HOST_NAMES,
    KEEP,
    LISTEN_ADDRESS,
    LOCATION,
    MANAGER_COUNT,
    PORT_NAMES,
    PORT_PAIRS,
    SEMICOLON_LIST,
    SHARE,
    TEXT,
    YES_NO,
    Setting,
    ValueType,
    number,
    one_of,
)
from swarmd.model.storage import volumes

#: The table of all settings, by label.  It begins with the rows that other modules define.
SETTINGS = {**routes.SETTINGS, **volumes.SETTINGS, **project.SETTINGS, **rollout.SETTINGS}
BINPACK = "binpack"
LEAST_LOAD = "least-load"
_PERCENT = 100


def _define(label: str, kind: ValueType, help_text: str, **options: Any) -> str:
    """Add a setting to the table, and return its label."""
    SETTINGS[label] = Setting(label, kind, help_text, **options)
    return label


# ---- updates and restarts
PROGRESS_DEADLINE = _define(
    "swarmd.progress-deadline",
    DURATION._replace(flag="duration"),
    "An update fails if no task starts running within this time",
)
MIN_RUNNING = _define(
    "swarmd.min-running",
    SHARE,
    "Minimum tasks kept running during a drain, update or rollback (2, 50%)",
)
CANARY = _define(
    "swarmd.canary",
    number("(100|[1-9]?[0-9])%", "a share of connections from 0% to 100%, such as 10%"),
    'Run a new version beside the old with this share of connections, until promoted ("10%")',
)
RESTART_MAX_DELAY = _define(
    "swarmd.restart-max-delay",
    DURATION,
    'Double the restart delay after each crash, up to this limit ("5m")',
)
ONE_SHOT = _define(ONE_SHOT_LABEL, YES_NO, "Expect tasks to exit, and let updates wait for that")
ONE_OFF = _define(
    "swarmd.one-off",
    YES_NO,
    "The task waits for its client, and never runs twice; `swarmd run` writes it",
    has_flag=False,
)
DEPENDS_ON = _define(
    "swarmd.depends-on",
    COMMA_LIST,
    'Services that tasks wait for ("cache,db:healthy,migrate:completed")',
)
DEPENDS_ON_OPTIONAL = _define(
    "swarmd.depends-on-optional",
    COMMA_LIST,
    'Services that tasks wait for unless they are absent or fail ("cache:healthy")',
    has_flag=False,
)

# ---- placement
PREFER = _define(
    "swarmd.prefer",
    SEMICOLON_LIST,
    'Weighted node preferences ("50: node.labels.disk==ssd; 10: …")',
)
STRATEGY = _define(
    "swarmd.strategy",
    one_of("spread", BINPACK, LEAST_LOAD),
    'Placement strategy ("spread", "binpack", "least-load")',
    default="spread",
)
PRIORITY = _define(
    "swarmd.priority",
    number("[0-9]{1,9}", "a whole number from 0 to 999999999"),
    "Scheduling priority: a task that fits on no node preempts tasks of lower priority",
    default="0",
)
TOLERATE = _define(
    "swarmd.tolerate", COMMA_LIST, 'Node taints that the service tolerates ("gpu,billing", "*")'
)
REBALANCE = _define(
    "swarmd.rebalance",
    number(
        "[0-9]{1,4}",
        "how many tasks may move at once, such as 1, or 0 to turn rebalancing off",
        "uint",
    ),
    "Tasks that may move at once to even out the nodes; 0 turns that off",
    default="0",
)

# ---- services with data
STICKY = _define(
    volumes.STICKY,
    YES_NO,
    "Keep each slot on the node where it was first placed; no lets it leave its data",
)
MOVE_AFTER = _define(
    "swarmd.move-after",
    DURATION,
    "Move a sticky slot once its node is down this long; without a backup it starts empty",
)
TWO_WRITERS = _define(
    volumes.TWO_WRITERS,
    YES_NO,
    "The data bears two writers, so that start-first may overlap a single replica's tasks",
    has_flag=False,
)
ORDERED = _define(
    "swarmd.ordered",
    YES_NO,
    "Start slots in ascending order, and scale down in descending order",
)

# ---- backups
BACKUP = _define(
    "swarmd.backup",
    TEXT,
    'When to back up each sticky slot: cron\'s five fields ("0 3 * * *"), or "@daily"',
)
BACKUP_KEEP = _define(
    "swarmd.backup-keep",
    KEEP,
    "Number of hourly (h), daily (d), weekly (w), monthly (m) and yearly (y) backups to keep",
    default="7d,4w,6m",
)
BACKUP_COMMAND = _define(
    "swarmd.backup-command",
    COMMAND,
    "Command that runs in the task and prints a dump to back up",
)
RESTORE_COMMAND = _define(
    "swarmd.restore-command", COMMAND, "Command that restores a dump from stdin, in a new task"
)
BACKUP_MODE = _define(
    "swarmd.backup-mode",
    one_of("stopped", "live"),
    'Whether the task stops while its volumes are saved ("stopped", "live")',
    default="stopped",
)
BACKUP_TRIAL = _define(
    "swarmd.backup-trial",
    TEXT,
    'When to try a restore of the last backup, or "never"',
    default="@weekly",
)

# ---- jobs; see `schedule`
SCHEDULE = _define(
    "swarmd.schedule",
    TEXT,
    'When a job runs: cron\'s five fields ("0 3 * * *"), or "@daily"',
)
TIME_ZONE = _define(
    "swarmd.time-zone", TEXT, 'Time zone of the schedule, as "Europe/Berlin"', default="UTC"
)
CONCURRENCY = _define(
    "swarmd.concurrency",
    one_of("forbid", "replace", "allow"),
    'What to do if a run is due while another is active ("forbid": skip it, "replace", "allow")',
    default="forbid",
)
CATCH_UP = _define("swarmd.catch-up", YES_NO, "Start a missed run of a scheduled job late")
TIME_LIMIT = _define(
    "swarmd.time-limit",
    DURATION,
    'Fail a job that has not completed after this long ("30m")',
)

# ---- autoscaling; see `autoscale`
AUTOSCALE = _define(
    "swarmd.autoscale",
    COMMA_LIST,
    'Scale by targets per task ("cpu=60%,memory=200M,connections=50,requests=100,prometheus=QUERY")',
)
TIMETABLE = _define(
    "swarmd.timetable",
    SEMICOLON_LIST,
    'Minimum replicas, by schedule ("0 8 * * *=10; 0 18 * * *=2")',
)
MIN = _define(
    "swarmd.min",
    COUNT,
    "Minimum replicas when autoscaling; with 0 an idle service stops",
    default="1",
)
MAX = _define("swarmd.max", COUNT, "Maximum replicas when autoscaling")
SCALE_UP_WINDOW = _define(
    "swarmd.scale-up-window", TEXT, "Time that load must stay high before scaling up", default="0s"
)
SCALE_DOWN_WINDOW = _define(
    "swarmd.scale-down-window",
    TEXT,
    "Time that load must stay low before scaling down",
    default="5m",
)
SCALE_TOLERANCE = _define(
    "swarmd.scale-tolerance", TEXT, "Deviation from a target that causes no scaling", default="10%"
)
PROMETHEUS = _define(
    "swarmd.prometheus", TEXT, "URL of the server for --autoscale prometheus=QUERY"
)

# ---- images
FOLLOW_IMAGE = _define(
    "swarmd.follow-image",
    TEXT,
    'When to check the image\'s tag for a new image: cron\'s five fields, or "@daily" ("": off)',
)
FOLLOW_IMAGE_ACTION = _define(
    "swarmd.follow-image-action",
    one_of("update", "notify"),
    'What to do when the followed tag has a new image ("update", "notify")',
    default="update",
)
PRE_PULL = _define(
    "swarmd.pre-pull",
    DURATION,
    'Pull the image before an update starts, for at most this long ("5m")',
)
SHARE_IMAGE = _define(
    "swarmd.share-image",
    YES_NO,
    "Copy the image from another node if a pull fails",
)
_FULLNESS = number("(0?[1-9]|[1-9][0-9])%|off", "how full the disk may get, from 1% to 99%, or off")
#: The threshold of a service without the label, in percent.
DEFAULT_PRUNE_AT = 85
#: The threshold for `off`.  No disk is fuller than this.
NEVER_PRUNE = 100


def _parse_fullness(label: str, text: str) -> int:
    return NEVER_PRUNE if text == "off" else int(_FULLNESS.parse(label, text))


PRUNE_IMAGES = _define(
    "swarmd.prune-images",
    _FULLNESS._replace(parse=_parse_fullness),
    'Remove old images when a disk is fuller than this, by default 85% ("70%", "off")',
)

# ---- networks
PORT_MAP = _define(
    "swarmd.port-map",
    PORT_PAIRS,
    'Map ports of the virtual IP to other ports of the tasks ("80:8080")',
)
NAMED_PORTS = _define(
    "swarmd.named-ports",
    PORT_NAMES,
    'Ports of the tasks that get SRV records ("http:80,dns:53/udp")',
)
PUBLISH_ON = _define(
    "swarmd.publish-on",
    COMMA_LIST,
    "Addresses at which published ports answer; --publish writes it",
    has_flag=False,
)
EARLY_NAMES = _define(
    "swarmd.early-names",
    YES_NO,
    "Give tasks DNS names before they are ready, so that cluster members find each other",
)
IPV6_VIP = _define(
    "swarmd.ipv6",
    YES_NO,
    "Add a virtual IPv6 address in dual-stack networks",
)

# ---- settings of a container
SETTINGS |= container_settings.SETTINGS

# ---- settings of the swarm
MANAGERS = _define(
    "swarmd.managers",
    MANAGER_COUNT,
    "Number of managers to maintain: workers with the label swarmd.manager=yes replace lost ones (0: off)",
    of="swarm",
)
MANAGER_GRACE = _define(
    "swarmd.manager-grace",
    GRACE,
    "Time after which an unreachable manager counts as lost",
    default="5m",
    of="swarm",
)
ENCRYPT_DATA = _define(
    "swarmd.encrypt-data",
    YES_NO,
    "Encrypt the traffic between all nodes, or with =false between none",
    of="swarm",
)

BACKUP_TO = _define(
    "swarmd.backup-to",
    LOCATION,
    'Where backups are kept ("/DIR", "sftp:HOST:/DIR", "s3:URL")',
    of="swarm",
)
BACKUP_SECRET = _define(
    "swarmd.backup-secret",
    TEXT,
    "Secret with the backups' password and any S3 credentials",
    of="swarm",
)
#: The bytes by which the next three labels, and the container label `swarmd.api`, can be found in
#: encoded JSON.  Docker's engine would store and ignore these labels.
API_LABELS = b'"swarmd.api'
API_LISTEN = _define(
    "swarmd.api-listen",
    LISTEN_ADDRESS,
    'Where managers serve the API over TLS (":2376")',
    of="swarm",
)
API_NAMES = _define(
    "swarmd.api-name", HOST_NAMES, "More host names for the API's certificate", of="swarm"
)
API_CERTIFICATE = _define(
    "swarmd.api-certificate",
    TEXT,
    "Secret with your own certificate and key for the API",
    of="swarm",
)

# ---- settings of a node
STANDBY = _define(
    "swarmd.manager",
    YES_NO,
    "The node may be promoted automatically, and then gets the key of the swarm's CA",
    of="node",
    has_flag=False,
)
WITNESS = _define(
    "swarmd.witness",
    YES_NO,
    "While it is drained, this manager keeps no built images, does not lead, and is missed at once",
    of="node",
    has_flag=False,
)
TAINTS = _define(
    "swarmd.taints",
    COMMA_LIST,
    'The node gets new tasks only of services that tolerate all of these ("gpu,billing")',
    of="node",
    has_flag=False,
)
#: The prefix of a `home_label`.
_HOME_PREFIX = "swarmd.home."
FLOATING_ADDRESS = _define(
    "swarmd.floating-address",
    HOST_ADDRESS,
    'An IPv4 address that one of the nodes that answer routes holds at a time ("": off)',
    of="swarm",
)


def value(labels: Mapping[str, str], label: str) -> Any:
    """Return a setting's value, or its default, or None if it has neither.

    An invalid value counts as absent; `model.validation` says why one may be stored.
    """
    setting = SETTINGS[label]
    if text := labels.get(label):
        try:
            return setting.parse(text)
        except InvalidArgumentError:
            pass
    return setting.parse(setting.default) if setting.default else None


def check_settings(labels: Mapping[str, str], of: str = "service") -> None:
    """Raise InvalidArgumentError if a setting of a service, a node or the swarm is invalid."""
    for setting in _present_settings(labels, of):
        setting.parse(labels[setting.label])
    needs_home = (MOVE_AFTER, BACKUP, volumes.MIRROR)
    if of == "service" and not is_sticky(labels):
        for label in needs_home:
            if labels.get(label):
                raise InvalidArgumentError(
                    f"label {label} needs {STICKY}=yes: add it, or omit both"
                )


def _present_settings(labels: Mapping[str, str], of: str) -> Iterator[Setting]:
    """Yield the settings of one kind of object that have a value in these labels."""
    for label in filter(labels.get, SETTINGS):
        if SETTINGS[label].of == of:
            yield SETTINGS[label]


def is_sticky(labels: Mapping[str, str]) -> bool:
    """Whether the service's slots stay on their nodes."""
    return labels.get(STICKY) == "yes"


def is_one_off(labels: Mapping[str, str]) -> bool:
    """Whether the service is one command of `swarmd run`."""
    return labels.get(ONE_OFF) == "yes"


def is_ordered(labels: Mapping[str, str]) -> bool:
    """Whether the service's slots start and stop in order."""
    return labels.get(ORDERED) == "yes"


def is_stateful(labels: Mapping[str, str]) -> bool:
    """Whether slot numbers matter: the service is sticky or ordered."""
    return is_sticky(labels) or is_ordered(labels)


def home_label(service: str, slot: int) -> str:
    """Return a sticky slot's key in all records, such as `swarmd.home.db.1`.

    The node that is the slot's home has a label of this name.
    """
    return f"{_HOME_PREFIX}{service}.{slot}"


@functools.lru_cache(maxsize=4096)  # each change of a node asks this of all its labels
def home_service(label: str) -> str:
    """Return the service that a `home_label` names, or "" for any other label."""
    if not label.startswith(_HOME_PREFIX):
        return ""
    service, _, _slot = label.removeprefix(_HOME_PREFIX).rpartition(".")
    return service


def move_after(labels: Mapping[str, str]) -> int | None:
    """Return the nanoseconds until a sticky slot whose node is down starts empty, or None."""
    if failover_max_loss(labels):
        return None  # the slot starts from a copy, not empty
    return value(labels, MOVE_AFTER) or None


def failover_max_loss(labels: Mapping[str, str]) -> int | None:
    """Return the nanoseconds of writes that a fail-over may lose, or None without fail-over."""
    return value(labels, volumes.FAILOVER_MAX_LOSS) or None


def mirror_interval(labels: Mapping[str, str]) -> int | None:
    """Return the nanoseconds between two copies of a slot to its mirror, or None without one."""
    return value(labels, volumes.MIRROR) or None


def min_running(labels: Mapping[str, str], replicas: int) -> int | None:
    """Return how many of `replicas` must keep running, or None without a valid label."""
    if (share := value(labels, MIN_RUNNING)) is None:
        return None
    amount, is_percentage = share
    count: int
    if is_percentage:
        count = (amount * replicas + _PERCENT - 1) // _PERCENT  # rounded up
    else:
        count = min(amount, replicas)
    if count and is_sticky(labels):
        # A sticky task has to stop before its replacement starts.
        return min(count, replicas - 1)
    return count


def is_autoscaled(labels: Mapping[str, str]) -> bool:
    """Whether the labels turn autoscaling on.

    Validation requires a maximum.  So labels without one were stored unchecked, and are ignored.
    """
    return bool(labels.get(MAX) and (labels.get(AUTOSCALE) or labels.get(TIMETABLE)))


#: The label prefixes of the settings that ask for copies of a service's data.
COPY_SETTINGS = (
    BACKUP,
    RESTORE_COMMAND,
    volumes.DUMP_COVERS,
    volumes.MIRROR,
    volumes.FAILOVER_MAX_LOSS,
)
#: The label prefixes of settings that an operator may make by hand, outside a stack's files; see
#: `stacks.manual_settings`.
OPERATOR_SETTINGS = (
    *COPY_SETTINGS,
    MOVE_AFTER,
    FOLLOW_IMAGE,
    routes.RATE,
    routes.FORWARD_AUTH_HEADERS,
    routes.FORWARD_AUTH_FOR,
)


def describe_kept_settings(service: str, labels: Iterable[str]) -> str:
    """Say that a deployment keeps these labels, which were set by hand, and how to remove them."""
    names = sorted(labels)
    flags = (word for name in names for word in ("--label-rm", name))
    removal = NextStep("end that", ("swarmd", "service", "update", *flags, service))
    return str(Advice(f"{service} keeps {', '.join(names)}, set by hand", [removal]))


def autoscaled_hint(name: str) -> str:
    """Return the hint for a user who sets the replicas of an autoscaled service."""
    return (
        f"service {name} is autoscaled. Change its limits with "
        f"`swarmd service update --min N --max N {name}`"
    )


def rebalance_moves(labels: Mapping[str, str]) -> int:
    """Return how many tasks may move at once, or 0 without a valid label."""
    return value(labels, REBALANCE) or 0


def priority(labels: Mapping[str, str]) -> int:
    """Return the service's priority, or 0 without a valid label."""
    return value(labels, PRIORITY) or 0


def progress_deadline(labels: Mapping[str, str]) -> int | None:
    """Return an update's progress deadline in nanoseconds, or None: Docker has no deadline."""
    return value(labels, PROGRESS_DEADLINE) or None


def time_limit(labels: Mapping[str, str]) -> int:
    """Return the nanoseconds that a job's slot may take, or 0 without a valid label."""
    return value(labels, TIME_LIMIT) or 0


def pre_pull_timeout(labels: Mapping[str, str]) -> int:
    """Return the nanoseconds that an update may wait for its image, or 0 without a valid label."""
    return value(labels, PRE_PULL) or 0


def updates_image(labels: Mapping[str, str]) -> bool:
    """Whether the leader updates the service when its tag has a new image."""
    return bool(labels.get(FOLLOW_IMAGE)) and value(labels, FOLLOW_IMAGE_ACTION) == "update"


def shares_image(labels: Mapping[str, str]) -> bool:
    """Whether nodes may copy the service's image from another node."""
    return labels.get(SHARE_IMAGE) == "yes"


def prune_threshold(labels: Mapping[str, str]) -> int:
    """Return the disk usage in percent above which images are pruned, or 0 without the label."""
    return value(labels, PRUNE_IMAGES) or 0


def has_ipv6_vip(labels: Mapping[str, str]) -> bool:
    """Whether the service asks for virtual IPv6 addresses.

    This is opt-in, because many clients prefer IPv6 while many servers listen only on IPv4.
    """
    return labels.get(IPV6_VIP) == "yes"


def port_map(labels: Mapping[str, str]) -> tuple[tuple[str, int, int], ...]:
    """Return (protocol, port, target port) for each mapping, or none without a valid label."""
    return value(labels, PORT_MAP) or ()


def wanted_managers(labels: Mapping[str, str]) -> int:
    """Return the number of managers to maintain.  0 turns automatic promotion off."""
    return value(labels, MANAGERS) or 0


def manager_grace(labels: Mapping[str, str]) -> int:
    """Return the nanoseconds that a manager may be unreachable before it counts as lost."""
    return int(value(labels, MANAGER_GRACE))


def read_encryption(swarm_labels: Mapping[str, str]) -> Encryption:
    """Return what the swarm's setting `--encrypt-data` asks for."""
    by_value = {"yes": Encryption.ALL, "no": Encryption.NONE}
    return by_value.get(swarm_labels.get(ENCRYPT_DATA, ""), Encryption.PUBLIC)


def check_swarm_settings(labels: Mapping[str, str]) -> None:
    """Raise InvalidArgumentError if a setting in the swarm's labels is invalid."""
    check_settings(labels, "swarm")


def check_node_settings(labels: Mapping[str, str]) -> None:
    """Raise InvalidArgumentError if a setting in a node's labels is invalid."""
    check_settings(labels, "node")
