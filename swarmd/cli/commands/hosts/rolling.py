"""`swarmd node upgrade` and `node reboot`: work through the hosts one at a time, over ssh.

Both can be run again after an interruption.  An upgrade checks each host's installed version.  A
reboot keeps notes on this machine of which hosts are done, and which node it has drained.  Before a
reboot, each mirrored slot (a replica whose data is copied to a second node) moves to that node.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import click

from swarmd.cli.command import Session, command, repeated, switch
from swarmd.cli.commands.hosts import packages
from swarmd.client.http import Client, Json, UncheckedClient, filters, path
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError, UnavailableError
lazy from swarmd.cli.commands.hosts import remote, tunnels, turns
lazy from swarmd.cli.commands.hosts.facts import Facts, Package, package_for
lazy from swarmd.cli.commands.hosts.tunnel_ends import End, Pair
lazy from swarmd.cli.commands.swarm.encryption import describe_plain_traffic
lazy from swarmd.cli.commands.volume.drain import cancel_moves, follow_moves
lazy from swarmd.cli.commands.volume.operations import carry_out
lazy from swarmd.client import remembered, ssh
lazy from swarmd.client.nodes import fetch_node, refer_to_node
lazy from swarmd.client.operations import OPERATIONS
lazy from swarmd.client.polling import retry
lazy from swarmd.lib.printable import quote_word
lazy from swarmd.model.features import LEVEL_0_7, OLDEST_LEVEL, RELEASES, WAY_UP
lazy from swarmd.model.networking.encryption import WAY_OUT
lazy from swarmd.model.storage.volumes import SHARED_HOME

_BOOT_ID_FILE = Path("/proc/sys/kernel/random/boot_id")
_REQUEST_TIMEOUT_S = 60.0


def _add_rolling_flags(function: Callable[..., Any]) -> Callable[..., Any]:
    for flag in (
        switch("--dry-run", text="Check the hosts and show their order, without changing them"),
        click.option(
            "--timeout",
            type=click.IntRange(1),
            metavar="SECONDS",
            default=600,
            show_default=True,
            help="Seconds to wait for a host, or for the services",
        ),
        repeated("--ignore", text="Go on although this service lacks tasks (SERVICE)"),
        switch("--allow-outage", text="Go on although nothing can stand in for a host"),
        switch("--all", text="All nodes of the swarm"),
    ):
        function = flag(function)
    return function


@command("upgrade", "[NODE...]", count=(0, None))
@repeated("--package", text=packages.HELP, metavar="FILE")
@_add_rolling_flags
def upgrade(session: Session, args: list[str], /, **flags: Any) -> None:
    """Install another version of swarmd on nodes by ssh, one after the other.

    Containers keep running.  It stops at the first trouble.  Run it again to go on.
    """
    # The daemon may be too old for other commands, and on its way up to 0.6.0.
    fleet = _Fleet(session, args, flags, UncheckedClient)
    hosts = fleet.hosts()
    available_packages = packages.choose(flags["package"])
    is_on_way_up = all(map(_is_oldest_release, available_packages))
    remote.refuse([] if is_on_way_up else [fleet.describe_unsupported_nodes()])
    pending_upgrades = []
    problems = []
    for node, host in hosts:
        if not (host.version or host.can_run_package):
            problems.append(
                f"The package is not for the system of {host.name}: upgrade that host by hand, and "
                "name the others."
            )
        elif (package := package_for(host, available_packages)) is None:
            remedy = packages.explain_missing(host)
            problems.append(f"{host.name} needs the new version's package: {remedy}.")
        elif package.version == host.version:
            with _stopping_at(host):  # An earlier run may have ended before the node was back.
                fleet.wait_for_node(node, host)
            remote.say(f"{host.name}: has swarmd {host.version} already")
        elif packages.is_older(package, host):
            problems.append(
                f"{host.name} has swarmd {host.version}, and the package is the older "
                f"{package.version}: give a newer one, or see 'Going back' in docs/reference/upgrading.md."
            )
        else:
            pending_upgrades.append((node, host, package))
            problems.append(fleet.quorum_trouble(node))
    pairs = [] if is_on_way_up else fleet.find_encrypting_pairs(hosts)
    if pending_upgrades:
        problems += fleet.check_tunnels(pairs)
    remote.refuse(problems)
    if flags["dry_run"]:
        for _, host, package in pending_upgrades:
            remote.say(f"{host.name}: would get swarmd {package.version}")
        return
    _install_in_turn(fleet, pending_upgrades)
    if pairs:
        fleet.wait_for_encryption()


def _install_in_turn(fleet: _Fleet, upgrades: Sequence[tuple[Json, Facts, Package]]) -> None:
    with packages.copied({host.name: package for _, host, package in upgrades}) as install:
        for node, host, package in upgrades:
            with _stopping_at(host):
                remote.install_optional(host.name)
                fleet.wait_to_spare(node)
                install(host.name)
                fleet.wait_for_node(node, host)
                fleet.wait_for_services()
            remote.say(f"{host.name}: runs swarmd {package.version}")


def _is_oldest_release(package: Package) -> bool:
    """Whether the package has the version that can share a swarm with all earlier ones."""
    version = package.version.rpartition(":")[2]  # without Debian's epoch
    return version.startswith(f"{RELEASES[OLDEST_LEVEL]}.")


@command("reboot", "[NODE...]", count=(0, None))
@_add_rolling_flags
def reboot(session: Session, args: list[str], /, **flags: Any) -> None:
    """Drain nodes and reboot them by ssh, one after the other.

    Services with data move too.  With --allow-outage, only mirrored data moves, and the other
    services wait for their host.  It stops at the first trouble.  Run it again to go on.
    """
    fleet = _Fleet(session, args, flags)
    notes = remembered.read("reboots")
    hosts = fleet.hosts(begun=list(notes))
    own_boot_id = (
        _BOOT_ID_FILE.read_text(encoding="ascii").strip() if _BOOT_ID_FILE.exists() else None
    )
    problems = []
    for node, host in hosts:
        if host.boot == own_boot_id:
            problems.append(f"{host.name} is this machine: run the command on another one.")
        if node["ID"] not in notes:
            problems.append(fleet.quorum_trouble(node))
            if not flags["allow_outage"]:
                problems += fleet.stranded(node, are_mirrors_moved=True).values()
    remote.refuse(problems)
    for node, host in hosts:
        if notes.get(node["ID"], {}).get("IsDone"):
            remote.say(f"{host.name}: was rebooted by the run that did not end")
        elif flags["dry_run"]:
            remote.say(f"{host.name}: would be drained and rebooted")
        else:
            with _stopping_at(host):
                _reboot(fleet, node, host, notes)
    if not flags["dry_run"]:
        rebooted_ids = {node["ID"] for node, _ in hosts}
        remembered.keep("reboots", {key: notes[key] for key in notes.keys() - rebooted_ids})
        remote.say("Tasks do not move back by themselves: `swarmd rebalance` spreads them.")


def _reboot(fleet: _Fleet, node: Json, host: Facts, notes: Json) -> None:
    """Drain and reboot one host, or resume that work from `notes`, which are keyed by node id.

    A note holds the node's former availability, its boot id before the reboot, and the services
    that have to wait for it.  A changed boot id shows that the reboot has happened.
    """
    if node["ID"] not in notes:
        fleet.wait_to_spare(node)
        fleet.move_mirrored(node)
        stranded_services = fleet.stranded(node)
        if stranded_services and not fleet.allows_outage:
            raise PreconditionError("\n".join(stranded_services.values()))
        state_before = {
            "Availability": node["Spec"]["Availability"],
            "Stranded": list(stranded_services),
        }
        remembered.keep("reboots", notes | {node["ID"]: state_before | {"Boot": host.boot}})
        notes.update(remembered.read("reboots"))
    note = notes[node["ID"]]
    if host.boot == note["Boot"]:
        if slots := fleet.list_left_data(node):
            # Without a drain, the host's shutdown stops its tasks in order, and the slots wait for
            # the host to return.
            names = ", ".join(slots)
            remote.say(f"{host.name}: is not drained, or {names} would start empty elsewhere")
        else:
            remote.say(f"{host.name}: draining")
            fleet.drain(node)
        fleet.wait_to_spare(node, note["Stranded"])
        remote.say(f"{host.name}: rebooting")
        with contextlib.suppress(UnavailableError):  # sshd may end before it has answered
            remote.run(host.name, "systemctl reboot")
        not_rebooted_text = f"{host.name} has not rebooted: look at its console"
        fleet.wait(lambda: not_rebooted_text if remote.survey(host.name).boot == host.boot else "")
        ssh.forwarded.cache_clear()  # The forwarded connection to this host has ended.
    fleet.wait_for_node(node, host)
    fleet.set_availability(node, note["Availability"])
    fleet.wait_for_services()
    note["IsDone"] = True
    remembered.keep("reboots", notes)
    remote.say(f"{host.name}: is back")


@contextlib.contextmanager
def _stopping_at(host: Facts) -> Iterator[None]:
    """Add to any SwarmError the host at which the command stopped, and how to resume."""
    try:
        yield
    except SwarmError as error:
        raise PreconditionError(
            f"Stopped at {host.name}: {error}\nThen run this command again: it goes on there."
        ) from error


class _Fleet:
    """The nodes that a command names, and the waits between its steps."""

    def __init__(
        self,
        session: Session,
        names: Sequence[str],
        flags: Json,
        client_type: type[Client] = Client,
    ) -> None:
        if bool(names) == flags["all"]:
            raise InvalidArgumentError("name some nodes, or give --all")
        self._client = client_type(session.host, _REQUEST_TIMEOUT_S)
        self._names = names
        self._flags = flags
        self.allows_outage: bool = flags["allow_outage"]

    def hosts(self, begun: Sequence[str] = ()) -> list[tuple[Json, Facts]]:
        """Return the nodes in the order of work, each with the facts of its host.

        `begun` has the ids of the nodes that an interrupted run has worked on, which come first.
        Raises SwarmError unless ssh reaches all hosts.
        """
        # Only a node that answers can be upgraded or rebooted, so its name is enough.
        given_nodes = (fetch_node(self._client, name, prefers_living=True) for name in self._names)
        nodes_by_id = {node["ID"]: node for node in given_nodes}
        remote.refuse(
            [turns.describe_left(node) for node in nodes_by_id.values() if turns.has_left(node)]
        )
        nodes = turns.in_order(list(nodes_by_id.values()) or self._list_members(), begun)
        remembered_logins = remembered.read("logins")
        logins = [remembered_logins.get(node["ID"], turns.name_of(node)) for node in nodes]
        hosts, problems = remote.survey_all(logins)
        hint = "`swarmd node add USER@HOST` tells this machine how to log in to a node."
        remote.refuse([*problems, hint] if problems else [])
        nodes_with_hosts = list(zip(nodes, hosts, strict=True))
        remote.refuse(
            [
                f"swarmd on {host.name} does not answer as node {turns.name_of(node)}: see "
                f"`swarmd doctor` there. {hint}"
                for node, host in nodes_with_hosts
                if host.node_id != node["ID"]
            ]
        )
        return nodes_with_hosts

    def _list_members(self) -> list[Json]:
        """Return the nodes that have not left the swarm, and print a line for each of the others."""
        nodes = self._client.list("/nodes")
        for node in filter(turns.has_left, nodes):
            remote.say(f"Skipping a node: {turns.describe_left(node)}")
        return [node for node in nodes if not turns.has_left(node)]

    def _refer_to(self, node: Json) -> str:
        return quote_word(refer_to_node(retry(lambda: self._client.list("/nodes")), node["ID"]))

    def wait(self, trouble: Callable[[], str]) -> None:
        """Wait until `trouble()` returns an empty string, for as long as `--timeout` allows."""
        remote.wait(trouble, self._flags["timeout"])

    def quorum_trouble(self, node: Json) -> str:
        """Return why the managers cannot spare the node now, or "" if they can."""
        nodes = self._client.list("/nodes")
        return turns.quorum_trouble(node, nodes, allows_outage=self.allows_outage)

    def describe_unsupported_nodes(self) -> str:
        """Return a refusal if a node has a version before 0.6.0, or else ""."""
        versions = self._client.find("/swarmd/versions")
        if versions is None:  # the call came with 0.3
            return f"This swarm is older than 0.6.0. {WAY_UP}."
        levels = {node_id: node["FeatureLevel"] for node_id, node in versions["Nodes"].items()}
        old_nodes = [
            node
            for node in self._client.list("/nodes")
            if levels.get(node["ID"], OLDEST_LEVEL) < OLDEST_LEVEL and not turns.has_left(node)
        ]
        if not old_nodes:
            return ""
        names = ", ".join(sorted(map(turns.name_of, old_nodes)))
        refusal = f"The swarmd of {names} is older than 0.6.0. {WAY_UP}."
        if any(node["Status"]["State"] == "down" for node in old_nodes):
            return f"{refusal} Remove a node whose host is gone for good."
        return refusal

    def find_encrypting_pairs(self, hosts: Sequence[tuple[Json, Facts]]) -> list[Pair]:
        """Return the pairs in which these hosts encrypt, once all nodes are upgraded."""
        named_ids = {node["ID"] for node, _ in hosts}
        other_nodes = (node for node in self._client.list("/nodes") if node["ID"] not in named_ids)
        ends = [End(host.name, node["Status"]["Addr"], gets_tools=True) for node, host in hosts]
        # The other nodes get `wg` with their own upgrade.
        others = list(tunnels.list_members(other_nodes, {}, gets_tools=True))
        return tunnels.find_pairs(ends, others, tunnels.fetch_encryption(self._client))

    def check_tunnels(self, pairs: Sequence[Pair]) -> list[str]:
        """Return why these pairs cannot encrypt."""
        return tunnels.check(pairs, self._client.list("/services"), WAY_OUT) if pairs else []

    def wait_for_encryption(self) -> None:
        """Wait until `status` reports no plain traffic.

        If older nodes are left, only say so.  Raises PreconditionError after `--timeout`.
        """
        if older_names := retry(self._list_older_nodes):
            remote.say(
                f"Traffic between nodes is not all encrypted until you have upgraded "
                f"{', '.join(older_names)} too."
            )
            return
        remote.say("Waiting until the nodes encrypt the traffic between them.")
        try:
            remote.wait(lambda: describe_plain_traffic(self._client), self._flags["timeout"])
        except UnavailableError as error:
            raise PreconditionError(f"The nodes are upgraded. But {error}") from error

    def _list_older_nodes(self) -> list[str]:
        """Return the names of the ready nodes whose version does not encrypt by default."""
        versions = self._client.get("/swarmd/versions")["Nodes"]
        return [
            turns.name_of(node)
            for node in self._client.list("/nodes")
            if node["Status"]["State"] == "ready"
            and versions.get(node["ID"], {}).get("FeatureLevel", 0) < LEVEL_0_7
        ]

    def stranded(self, node: Json, *, are_mirrors_moved: bool = False) -> dict[str, str]:
        """Return a message for each service that would be down while the node is away.

        With `are_mirrors_moved`, leave out the services that can first move to their mirrors.
        """
        forecast = self._client.get("/swarmd/whatif", {"drain": node["ID"]})
        operations = self._client.get(OPERATIONS)
        excused_services = set(self._flags["ignore"])
        problems_by_service = turns.stranded(
            node, forecast, operations["Homes"], self._refer_to(node)
        )
        for move in self._divide_moves(node, forecast, operations)[1]:
            owner = move["Slot"].rpartition(".")[0]
            if self._is_excused(owner):
                problems_by_service |= {
                    name: f"{name} would stop with {owner}, whose data it shares: add --ignore {name}"
                    for name in (owner, *move["Sharers"])
                }
        if are_mirrors_moved and problems_by_service:
            mirrored_services = {
                slot.rpartition(".")[0] for slot in turns.find_mirrors(node, operations)
            }
            labels_by_service = {
                service["Spec"]["Name"]: service["Spec"]["Labels"]
                for service in self._client.list("/services")
            }
            excused_services |= {
                name
                for name in labels_by_service
                if labels_by_service[name].get(SHARED_HOME, name) in mirrored_services
            }
        return {
            name: text for name, text in problems_by_service.items() if name not in excused_services
        }

    def _is_excused(self, service: str) -> bool:
        return self.allows_outage or service in self._flags["ignore"]

    def _divide_moves(
        self, node: Json, forecast: Json, operations: Json
    ) -> tuple[list[Json], list[Json]]:
        return turns.divide_moves(node, forecast, operations["Homes"], self._is_excused)

    def list_left_data(self, node: Json) -> list[str]:
        """Return the slots that a drain of the node would start without their data."""
        forecast = retry(lambda: self._client.get("/swarmd/whatif", {"drain": node["ID"]}))
        return list(forecast.get("LeftData", ()))

    def move_mirrored(self, node: Json) -> None:
        """Move the node's mirrored slots to their mirrors, once those have a recent copy."""

        def find_mirrors() -> dict[str, Json]:
            mirrors = turns.find_mirrors(node, self._client.get(OPERATIONS))
            ignored = self._flags["ignore"]
            return {
                slot: mirror
                for slot, mirror in mirrors.items()
                if slot.rpartition(".")[0] not in ignored
            }

        if not find_mirrors():
            return
        self.wait(lambda: turns.mirror_trouble(find_mirrors()))
        remote.say(f"{turns.name_of(node)}: moving its mirrored slots")
        moves = [{"Action": "move", "Slot": slot} for slot in sorted(find_mirrors())]
        carry_out(self._client, moves, dry_run=False, detach=False)
        self.wait_for_services()

    def wait_for_services(self, excused: Sequence[str] = ()) -> None:
        """Wait until all services have their tasks, except those in `excused` or `--ignore`."""

        def trouble() -> str:
            services = self._client.list("/services", {"status": "true"})
            return turns.service_trouble(services, [*excused, *self._flags["ignore"]])

        with contextlib.suppress(SwarmError):  # If the error lasts, the wait below reports it.
            if text := trouble():
                remote.say(f"Waiting, since {text}")
        self.wait(trouble)

    def wait_to_spare(self, node: Json, excused: Sequence[str] = ()) -> None:
        """Wait until the services and the managers can do without the node."""
        self.wait_for_services(excused)
        self.wait(lambda: self.quorum_trouble(node))

    def wait_for_node(self, node: Json, host: Facts) -> None:
        """Wait until the host's daemon and the managers both say that the node works."""
        states = []

        def own_trouble() -> str:
            facts = remote.survey(host.name)
            states.append(facts.state)
            return turns.host_trouble(node, facts)

        self.wait(own_trouble)
        if states[-1] == "locked":
            raise PreconditionError(f"it is locked: run `swarmd -H ssh://{host.name} swarm unlock`")
        not_ready = f"{host.name} is not ready: see `swarmd doctor`"
        node_path = path("nodes", node["ID"])
        self.wait(lambda: "" if turns.is_well(self._client.get(node_path)) else not_ready)

    def set_availability(self, node: Json, availability: str) -> None:
        """Set the node's availability, and retry while the managers elect a leader."""

        def change() -> str:
            current = self._client.get(path("nodes", node["ID"]))
            spec = current["Spec"] | {"Availability": availability}
            version = {"version": str(current["Version"]["Index"])}
            self._client.post(path("nodes", node["ID"], "update"), spec, version)
            return ""

        self.wait(change)

    def drain(self, node: Json) -> None:
        """Drain the node, and wait until its tasks have left.  The leader honours `--min-running`."""
        name = self._refer_to(node)
        forecast = retry(lambda: self._client.get("/swarmd/whatif", {"drain": node["ID"]}))
        operations = retry(lambda: self._client.get(OPERATIONS))
        needed, needless = self._divide_moves(node, forecast, operations)
        self.set_availability(node, "drain")
        if staying := {move["Slot"] for move in needless}:
            self.wait(lambda: cancel_moves(self._client, node["ID"], staying))
        follow_moves(self._client, node["ID"], {move["Slot"] for move in needed})
        still_running_text = (
            f"tasks still run on {turns.name_of(node)}, and `--min-running` may hold them: see "
            f"`swarmd node ps {name}`. It stays drained"
        )

        def trouble() -> str:
            tasks = self._client.list("/tasks", filters({"node": [node["ID"]]}))
            running = (task for task in tasks if task["Status"]["State"] == "running")
            return still_running_text if any(task.get("ServiceID") for task in running) else ""

        self.wait(trouble)
