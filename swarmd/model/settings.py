"""Settings beyond Docker's: `swarmd.*` labels of services, nodes and the swarm.

A label is the one place that every client keeps.  A change of it restarts no task.
"""

import re
from collections.abc import Mapping

from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import duration_text, nanoseconds

# ---- of a service
#: An update or rollback fails if no task starts running within this time.
PROGRESS_DEADLINE = "swarmd.progress-deadline"
#: How many tasks keep running while others are stopped on purpose: `2`, or `50%`.
MIN_RUNNING = "swarmd.min-running"
#: Tasks start only when these services are ready; see `dependencies`.
DEPENDS_ON = "swarmd.depends-on"
#: Weighted preferences for nodes: `50: node.labels.disk==ssd; 10: node.role==worker`.
PREFER = "swarmd.prefer"
#: `spread`, `binpack` or `least-load`.
STRATEGY = "swarmd.strategy"
BINPACK = "binpack"
LEAST_LOAD = "least-load"
#: Tasks that fit on no node preempt those of services with a lower number; the default is 0.
PRIORITY = "swarmd.priority"
#: The taints that do not keep the service off a node: `gpu,billing`, or `*`.
TOLERATE = "swarmd.tolerate"
#: For jobs: the cron schedule, its time zone (`Europe/Berlin`), what happens if a run is due while
#: the previous one is active, and whether missed runs are made up.
SCHEDULE = "swarmd.schedule"
TIME_ZONE = "swarmd.time-zone"
CONCURRENCY = "swarmd.concurrency"
CATCH_UP = "swarmd.catch-up"
#: For jobs: a slot fails for good if its attempts have not completed after this long.
TIME_LIMIT = "swarmd.time-limit"
#: The restart delay doubles with each failure in a row, up to this.
RESTART_MAX_DELAY = "swarmd.restart-max-delay"
#: `yes` or `no`: whether the tasks of a service that is no job do their work and exit.
ONE_SHOT = "swarmd.one-shot"
#: Autoscaling; see `autoscale`.
AUTOSCALE = "swarmd.autoscale"
TIMETABLE = "swarmd.timetable"
MIN = "swarmd.min"
MAX = "swarmd.max"
SCALE_UP_WINDOW = "swarmd.scale-up-window"
SCALE_DOWN_WINDOW = "swarmd.scale-down-window"
SCALE_TOLERANCE = "swarmd.scale-tolerance"
PROMETHEUS = "swarmd.prometheus"
#: How many tasks may move at once to even out the nodes; 0 turns rebalancing off.
REBALANCE = "swarmd.rebalance"
#: `yes` or `no`: whether each slot stays on the node where it was first placed.
STICKY = "swarmd.sticky"
#: A sticky slot moves, without its data, when its node has been down for this long.
MOVE_AFTER = "swarmd.move-after"
#: `yes` or `no`: whether slots start in ascending and stop in descending order, one at a time.
ORDERED = "swarmd.ordered"
#: An update waits at most this long for its nodes to pull the image.
PRE_PULL = "swarmd.pre-pull"
#: `yes` or `no`: whether a node whose pull fails copies the image from another node.
SHARE_IMAGE = "swarmd.share-image"
#: A node whose disk is fuller than this removes the service's unneeded images: `85%`.
PRUNE_IMAGES = "swarmd.prune-images"
#: Ports of the virtual address that lead to other ports of the tasks: `80:8080,53:5353/udp`.
PORT_MAP = "swarmd.port-map"
#: The addresses of a node on which published ports answer; see `port_addresses`.
PUBLISH_ON = "swarmd.publish-on"
#: `yes` or `no`: whether the service has a virtual IPv6 address in dual-stack networks.
IPV6_VIP = "swarmd.ipv6"
_LAST_PORT = 65535
_PERCENT = 100
_SHARE_DIGITS = 9

# ---- of the swarm
#: The number of managers to maintain; without it only the operator changes roles.
MANAGERS = "swarmd.managers"
#: Each write waits for more than half of them.
MOST_MANAGERS = 15
#: A manager that is unreachable for this long counts as lost.
MANAGER_GRACE = "swarmd.manager-grace"
DEFAULT_MANAGER_GRACE = nanoseconds("5m")
#: A manager must not be replaced because it restarts.
LEAST_MANAGER_GRACE = nanoseconds("10s")

#: `yes` or `no`: whether overlay networks that are made from now on are encrypted.
ENCRYPT_DATA = "swarmd.encrypt-data"

# ---- of a node
#: `yes` or `no`: whether it may become a manager by itself, and get the key that signs the swarm's certificates.
STANDBY = "swarmd.manager"
#: The node gets new tasks only of services that tolerate all of these: `gpu,billing`.
TAINTS = "swarmd.taints"
#: The prefix of a `home_label`.
_HOME = "swarmd.home."


def untolerated(node_labels: Mapping[str, str], service_labels: Mapping[str, str]) -> list[str]:
    """The node's taints that keep the service's new tasks away."""
    if TAINTS not in node_labels:
        return []
    taints = set(node_labels[TAINTS].replace(",", " ").split())
    tolerated = service_labels.get(TOLERATE, "").replace(",", " ").split()
    return [] if "*" in tolerated else sorted(taints.difference(tolerated))


def is_sticky(labels: Mapping[str, str]) -> bool:
    """Whether the service's slots stay on their nodes."""
    return labels.get(STICKY) == "yes"


def is_ordered(labels: Mapping[str, str]) -> bool:
    """Whether the service's slots start and stop in order."""
    return labels.get(ORDERED) == "yes"


def is_stateful(labels: Mapping[str, str]) -> bool:
    """Whether slot numbers matter: the service is sticky or ordered."""
    return is_sticky(labels) or is_ordered(labels)


def home_label(service: str, slot: int) -> str:
    """The node label that binds a slot of a sticky service to that node."""
    return f"{_HOME}{service}.{slot}"


def home_service(label: str) -> str:
    """The service that a `home_label` names; empty for any other label."""
    return label.removeprefix(_HOME).rpartition(".")[0] if label.startswith(_HOME) else ""


def move_after(labels: Mapping[str, str]) -> int | None:
    """Nanoseconds that a sticky slot waits for a node that is down; None: for ever."""
    return _valid_duration(labels, MOVE_AFTER)


def min_running(labels: Mapping[str, str], replicas: int) -> int | None:
    """How many of `replicas` must keep running; None if the label is absent or invalid."""
    try:
        count = _share(labels, MIN_RUNNING, replicas)
    except InvalidArgumentError:
        return None  # written before the label had a meaning
    # A sticky task has to stop before its replacement starts.
    return min(count, replicas - 1) if count and is_sticky(labels) else count


def is_autoscaled(labels: Mapping[str, str]) -> bool:
    """Whether the labels turn autoscaling on.  Without a limit, they predate their meaning."""
    return bool(labels.get(MAX) and (labels.get(AUTOSCALE) or labels.get(TIMETABLE)))


def autoscaled_hint(name: str) -> str:
    """What to tell a user who sets the replicas of an autoscaled service."""
    return (
        f"service {name} is autoscaled. Change its limits with "
        f"`swarmd service update --min N --max N {name}`"
    )


def rebalance_moves(labels: Mapping[str, str]) -> int:
    """How many tasks may move at once; 0 if the label is absent or invalid."""
    text = labels.get(REBALANCE)
    return int(text) if text and re.fullmatch("[0-9]{1,4}", text) else 0


def priority(labels: Mapping[str, str]) -> int:
    """The service's priority; 0 if the label is absent or invalid."""
    text = labels.get(PRIORITY)
    return int(text) if text and re.fullmatch("[0-9]{1,9}", text) else 0


def progress_deadline(labels: Mapping[str, str]) -> int | None:
    """An update's progress deadline in nanoseconds; None: it may wait for ever, as in Docker."""
    return _valid_duration(labels, PROGRESS_DEADLINE)


def time_limit(labels: Mapping[str, str]) -> int:
    """Nanoseconds that a slot of a job may take; 0 if the label is absent or invalid."""
    return _valid_duration(labels, TIME_LIMIT) or 0


def restart_max_delay(labels: Mapping[str, str]) -> int:
    """Nanoseconds up to which the restart delay grows; 0 if the label is absent or invalid."""
    return _valid_duration(labels, RESTART_MAX_DELAY) or 0


def pre_pull_timeout(labels: Mapping[str, str]) -> int:
    """Nanoseconds that an update may wait for its image; 0 if the label is absent or invalid."""
    return _valid_duration(labels, PRE_PULL) or 0


def shares_image(labels: Mapping[str, str]) -> bool:
    """Whether nodes may copy the service's image from another node."""
    return labels.get(SHARE_IMAGE) == "yes"


def prune_threshold(labels: Mapping[str, str]) -> int:
    """The percentage of the disk above which images are pruned; 0 for never."""
    text = labels.get(PRUNE_IMAGES, "")
    return int(text[:-1]) if re.fullmatch("[0-9]{1,2}%", text) else 0


def has_ipv6_vip(labels: Mapping[str, str]) -> bool:
    """Whether the service asks for virtual IPv6 addresses.

    It must ask: many clients prefer IPv6, and many servers listen only on IPv4.
    """
    return labels.get(IPV6_VIP) == "yes"


def port_map(labels: Mapping[str, str]) -> tuple[tuple[str, int, int], ...]:
    """(protocol, port, target port) of each mapping; none if the label is absent or invalid."""
    found: dict[tuple[str, int], int] = {}
    for entry in labels.get(PORT_MAP, "").replace(",", " ").split():
        match = re.fullmatch("([1-9][0-9]{0,4}):([1-9][0-9]{0,4})(?:/(tcp|udp))?", entry)
        if match is None:
            return ()
        protocol, port, target = match[3] or "tcp", int(match[1]), int(match[2])
        if max(port, target) > _LAST_PORT or found.setdefault((protocol, port), target) != target:
            return ()
    return tuple((*key, target) for key, target in found.items())


def check_settings(labels: Mapping[str, str]) -> None:
    """Raise InvalidArgumentError if a setting in a service's labels is invalid."""
    _duration(labels, PROGRESS_DEADLINE)
    _share(labels, MIN_RUNNING, 1)
    _check_choice(labels, CATCH_UP)
    _check_choice(labels, STICKY)
    _check_choice(labels, ORDERED)
    _duration(labels, PRE_PULL)
    _duration(labels, TIME_LIMIT)
    _duration(labels, RESTART_MAX_DELAY)
    _check_choice(labels, ONE_SHOT)
    _check_choice(labels, SHARE_IMAGE)
    _check_choice(labels, IPV6_VIP)
    if labels.get(PRUNE_IMAGES) and not prune_threshold(labels):
        raise InvalidArgumentError(
            f"label {PRUNE_IMAGES}={labels[PRUNE_IMAGES]}: write how full the disk may get, "
            "from 1% to 99%"
        )
    if labels.get(PORT_MAP) and not port_map(labels):
        raise InvalidArgumentError(
            f"label {PORT_MAP}={labels[PORT_MAP]}: write PORT:TARGET once for each port, such as "
            "80:8080,53:5353/udp"
        )
    if _duration(labels, MOVE_AFTER) and not is_sticky(labels):
        raise InvalidArgumentError(f"label {MOVE_AFTER} needs {STICKY}=yes: add it, or omit both")
    if labels.get(REBALANCE, "") not in ("", "0") and not rebalance_moves(labels):
        raise InvalidArgumentError(
            f"label {REBALANCE}={labels[REBALANCE]}: write how many tasks may move at once, such "
            "as 1, or 0 to turn rebalancing off"
        )
    if labels.get(STRATEGY, "") not in ("", "spread", BINPACK, LEAST_LOAD):
        raise InvalidArgumentError(
            f"label {STRATEGY}={labels[STRATEGY]}: write spread, binpack or least-load"
        )
    if labels.get(PRIORITY, "") not in ("", "0") and not priority(labels):
        raise InvalidArgumentError(
            f"label {PRIORITY}={labels[PRIORITY]}: write a whole number from 0 to 999999999"
        )


def _share(labels: Mapping[str, str], name: str, whole: int) -> int | None:
    """A count, or a percentage of the whole, rounded up; not more than the whole."""
    text = labels.get(name, "")
    if not text:
        return None
    number = text.removesuffix("%")
    if not (number.isascii() and number.isdecimal() and len(number) <= _SHARE_DIGITS):
        raise InvalidArgumentError(f"label {name}: {text} is neither a count nor a percentage")
    if number == text:
        return min(int(number), whole)
    if int(number) > _PERCENT:
        raise InvalidArgumentError(f"label {name}: {text} is more than 100%")
    return -(-int(number) * whole // _PERCENT)


def wanted_managers(labels: Mapping[str, str]) -> int:
    """The number of managers to maintain; 0 turns automatic promotion off."""
    try:
        return _managers(labels)
    except InvalidArgumentError:
        return 0  # written before the label had a meaning


def manager_grace(labels: Mapping[str, str]) -> int:
    """How long a manager may be unreachable before it counts as lost, in nanoseconds."""
    try:
        return _manager_grace(labels)
    except InvalidArgumentError:
        return DEFAULT_MANAGER_GRACE  # likewise


def check_swarm_settings(labels: Mapping[str, str]) -> None:
    """Raise InvalidArgumentError if a setting in the swarm's labels is invalid."""
    _managers(labels)
    _manager_grace(labels)
    _check_choice(labels, ENCRYPT_DATA)


def check_node_settings(labels: Mapping[str, str]) -> None:
    """Raise InvalidArgumentError if a setting in a node's labels is invalid."""
    _check_choice(labels, STANDBY)


def _check_choice(labels: Mapping[str, str], name: str) -> None:
    text = labels.get(name, "")
    if text not in ("", "yes", "no"):
        raise InvalidArgumentError(f"label {name}={text}: write yes or no")


def encrypts_data(labels: Mapping[str, str]) -> bool:
    """Whether networks made from now on are encrypted."""
    return labels.get(ENCRYPT_DATA) == "yes"


def _managers(labels: Mapping[str, str]) -> int:
    text = labels.get(MANAGERS, "") or "0"
    if not re.fullmatch("[0-9]{1,4}", text) or int(text) > MOST_MANAGERS:
        raise InvalidArgumentError(
            f"{text[:20]} managers cannot be kept: 3 or 5 fit most swarms, the maximum is "
            f"{MOST_MANAGERS}, and 0 turns automatic replacement off"
        )
    return int(text)


def _manager_grace(labels: Mapping[str, str]) -> int:
    grace = _duration(labels, MANAGER_GRACE)
    if grace is not None and grace < LEAST_MANAGER_GRACE:
        raise InvalidArgumentError(
            f"a manager that restarts would be replaced after {labels[MANAGER_GRACE]}: give it "
            f"{duration_text(LEAST_MANAGER_GRACE)} at least"
        )
    return grace or DEFAULT_MANAGER_GRACE


def _valid_duration(labels: Mapping[str, str], name: str) -> int | None:
    try:
        return _duration(labels, name)
    except InvalidArgumentError:
        return None  # written before the label had a meaning


def _duration(labels: Mapping[str, str], name: str) -> int | None:
    text = labels.get(name, "")
    if not text:
        return None
    try:
        found = nanoseconds(text)
    except ValueError as error:
        raise InvalidArgumentError(f"label {name}: {error}") from error
    if found <= 0:
        raise InvalidArgumentError(
            f"label {name}: {text} is not a positive duration; omit the label instead"
        )
    return found
