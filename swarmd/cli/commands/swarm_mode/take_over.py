"""`swarmd node add --take-over`: moves a running Docker swarm to swarmd, on the same hosts.

The command checks the hosts, shows a plan, stops Docker's swarm, and forms swarmd's swarm with the
same objects and ids.  A `Record` on each manager holds the stage that was reached.  If the move
fails before swarmd has started any task, Docker's swarm is brought back.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import click
import msgspec

import swarmd
from swarmd.cli.command import Session, SeveralError
from swarmd.cli.commands.hosts import finishing, joining, packages, remote, tunnels
from swarmd.cli.commands.hosts.facts import Facts, Package, package_for
from swarmd.cli.commands.hosts.remote import run_on_each
from swarmd.cli.commands.hosts.tunnel_ends import check_end
from swarmd.cli.commands.swarm_mode import (
    _addressing,
    _docker,
    _refusals,
    _scripts,
    _secrets,
    _swarmd,
    hand_back,
)
from swarmd.cli.commands.swarm_mode._engines import connect_engine, read_host
from swarmd.cli.commands.swarm_mode._move_plan import MovePlan, list_tunnel_ends, plan_move
from swarmd.cli.commands.swarm_mode._record import Record, Stage, digest_key
from swarmd.cli.commands.swarm_mode._refusals import DockerHost
from swarmd.cli.commands.swarm_mode._site import (
    Site,
    ask_for_key,
    confirm,
    read_newest_record,
)
from swarmd.cli.commands.swarm_mode._slots import Lists
from swarmd.client import named_swarms
from swarmd.client.docker_swarm import read_objects
from swarmd.client.http import Client, Json
from swarmd.client.polling import retry
from swarmd.defaults import NODE_PORT
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError
from swarmd.lib.printable import in_lines
from swarmd.model.networking.encryption import Encryption

_EXCLUDED_FLAGS = ("install_engine", "subnet", "managers", "witness")
_GO_ON = (
    "Run this command again to finish, or `swarmd swarm hand-back` to return to Docker's swarm."
)


class _Survey(NamedTuple):
    """Docker's swarm at one moment."""

    hosts: Sequence[DockerHost]
    lists: Lists
    plan: MovePlan
    #: The digest of the unlock key.  It is empty without autolock.
    key_digest: str
    #: The labels that the command's flags add to the swarm's own.
    added_labels: Mapping[str, str]


def take_over(
    session: Session, logins: Sequence[str], flags: Json, swarm_labels: Mapping[str, str]
) -> int:
    """Move the swarm, or go on with a move that was interrupted.  Returns the exit status."""
    if flag := next(filter(flags.get, _EXCLUDED_FLAGS), None):
        raise InvalidArgumentError(
            f"--take-over keeps the engines, addresses and roles: leave --{flag.replace('_', '-')} out"
        )
    name = flags.get("new_swarm") or session.swarm or named_swarms.DEFAULT
    facts, problems = remote.survey_all(logins)
    remote.refuse(problems)
    unlock_key = ""
    if record := read_newest_record(logins):
        _check_resumption(record, logins, name)
        site = Site(record, unlock_key="")
        has_started = record.stage is not Stage.HALTING and _swarmd.has_started(site)
        remote.say(
            "The swarm has moved already."
            if has_started
            else "An earlier command was interrupted. Docker's swarm returns first, and then moves."
        )
        if flags["dry_run"]:
            click.echo(remote.UNCHANGED)
            return 0
        if has_started:
            return _finish(site, name)
        site.unlock_key = unlock_key = ask_for_key(record.key_digest)
        confirm("Bring Docker's swarm back?", is_given=flags["yes"])
        hand_back.return_to_docker(site)
        facts, problems = remote.survey_all(logins)
        remote.refuse(problems)
    new_packages = _choose_packages(facts, flags["package"])
    survey = _survey(logins, swarm_labels)
    _addressing.check_name(name, survey.plan.record.swarm_id)
    remote.refuse([*_check_ports(survey), *_check_tunnels(survey)])
    for line in survey.plan.lines:
        remote.say(line)
    for warning in filter(None, map(joining.describe_old_engine, facts)):
        remote.say(warning)
    if flags["dry_run"]:
        click.echo(remote.UNCHANGED)
        return 0
    if digest_key(unlock_key) != survey.key_digest:
        unlock_key = ask_for_key(survey.key_digest)
    confirm("Move the swarm?", is_given=flags["yes"])
    with packages.copied(new_packages) as install:
        run_on_each(lambda host: _install(host, install), facts)
    record = msgspec.structs.replace(survey.plan.record, key_digest=survey.key_digest)
    site = Site(record, unlock_key)
    _addressing.remember(record, name)
    _move_or_return(site, survey)
    return _finish(site, name)


def _check_resumption(record: Record, logins: Sequence[str], name: str) -> None:
    recorded_logins = [node.login for node in record.nodes]
    if set(recorded_logins) != set(logins):
        raise PreconditionError(
            f"these hosts belong to the take-over of {' '.join(recorded_logins)}: name exactly those, or "
            "add a further host without --take-over"
        )
    _addressing.check_name(name, record.swarm_id)


def _choose_packages(hosts: Sequence[Facts], files: Sequence[str]) -> dict[str, Package]:
    """Return the package for each host that lacks this command's version.

    The versions must match, because the plan is rehearsed with this command's code.
    """
    hosts_to_install = [host for host in hosts if files or not _is_own_version(host.version)]
    available_packages = packages.choose(files)
    problems = [
        f"The package has version {package.version}: give one of this command's {swarmd.__version__}."
        for package in available_packages
        if not _is_own_version(package.version)
    ]
    for host in hosts:
        offered = available_packages if host in hosts_to_install else []
        # Check the host as it will be without Docker's swarm, and without another version of
        # swarmd.  If Docker is installed as a snap, the host is refused, and the advice depends on
        # the engine's real swarm state, so that state is kept.
        future_host = host if host.snap_root else replace(host, engine=host.engine and "inactive")
        if host in hosts_to_install:
            future_host = replace(future_host, version="")
        how_to_get = packages.explain_missing(host)
        problems.append(remote.forwarding_trouble(host.name))
        problems.append(
            joining.refusal(future_host, (), offered, installs_engine=False, how_to_get=how_to_get)
            if host.engine
            else f"No Docker Engine answers on {host.name}: name only the hosts of Docker's swarm."
        )
    remote.refuse(problems)
    return {
        host.name: package
        for host in hosts_to_install
        if (package := package_for(host, available_packages)) and package.version != host.version
    }


def _is_own_version(package_version: str) -> bool:
    """Whether the package has this command's version, ignoring a suffix after `+` or `~`."""
    base_version = package_version.partition("+")[0].partition("~")[0]
    return base_version == swarmd.__version__


def _survey(logins: Sequence[str], added_labels: Mapping[str, str]) -> _Survey:
    """Read Docker's swarm, and plan its move.  Raises SwarmError with each refusal."""
    hosts = run_on_each(read_host, logins)
    remote.refuse(list(_refusals.check_hosts(hosts)))
    manager_host = _refusals.choose_manager(hosts)
    assert manager_host is not None
    manager = connect_engine(manager_host.login)
    swarm = _fetch_swarm(manager, added_labels)
    lists = read_objects(manager)
    plan = plan_move(swarm, lists, hosts, time.time_ns())
    remote.refuse([*plan.refusals, *_secrets.check_templates(lists)])
    return _Survey(hosts, lists, plan, _read_key_digest(manager, plan), added_labels)


def _fetch_swarm(manager: Client, added_labels: Mapping[str, str]) -> Json:
    swarm: Json = manager.get("/swarm")
    labels = {**(swarm["Spec"].get("Labels") or {}), **added_labels}
    return swarm | {"Spec": swarm["Spec"] | {"Labels": labels}}


def _read_key_digest(manager: Client, plan: MovePlan) -> str:
    return digest_key(manager.get("/swarm/unlockkey")["UnlockKey"] if plan.is_locked else "")


def _check_ports(survey: _Survey) -> Iterator[str]:
    """Yield a refusal for each closed control port.  Docker's workers need none."""
    hosts = survey.hosts

    def list_others(host: DockerHost) -> list[str]:
        return [other.address for other in hosts if other is not host]

    reachable_addresses = run_on_each(
        lambda host: remote.reached(host.login, list_others(host)), hosts
    )
    for host, addresses in zip(hosts, reachable_addresses, strict=True):
        for address in sorted(set(list_others(host)) - set(addresses)):
            yield (
                f"{host.login} does not reach {address} on {NODE_PORT}/tcp: open that port between "
                "all nodes, also the workers."
            )


def _check_tunnels(survey: _Survey) -> list[str]:
    """Return why hosts cannot encrypt.  No later step tests that before the tasks start."""
    plan = survey.plan
    ends = list_tunnel_ends(plan.record)
    if not plan.encrypted_networks:
        pairs = tunnels.find_pairs(ends, (), plan.encryption)
        return tunnels.check(pairs, survey.lists["services"], tunnels.WAY_OUT_BY_FLAG)
    need = f"Network {plan.encrypted_networks[0]} is encrypted, so all nodes need their tunnels"
    if pairs := tunnels.find_pairs(ends, (), Encryption.ALL):
        return tunnels.check(pairs, survey.lists["services"], need)
    problems = [problem for end in ends for problem in check_end(tunnels.survey(end), {})]
    return [*problems, f"{need}."] if problems else []


def _install(host: Facts, install_package: Callable[[str], None]) -> None:
    """Install swarmd but leave it disabled, because it cannot run until Docker's swarm is set aside."""
    remote.install_optional(host.name)
    install_package(host.name)
    remote.run(host.name, _scripts.DISABLE_SWARMD)
    remote.admit_user(host.name)


def _move_or_return(site: Site, shown_survey: _Survey) -> None:
    try:
        _move(site, shown_survey)
    except (SwarmError, OSError) as error:
        cause = str(error).removesuffix(remote.UNCHANGED).strip()
        click.echo(f"The move has failed: {in_lines(cause)}", err=True)
        try:
            if _swarmd.has_started(site):
                return
            hand_back.return_to_docker(site)
        except (SwarmError, OSError) as return_error:
            raise PreconditionError(f"{return_error}\n{_GO_ON}") from error
        raise PreconditionError(
            "Docker's swarm runs as before. Mend the cause, and try again."
        ) from error


def _move(site: Site, shown_survey: _Survey) -> None:
    site.begin()
    remote.say("Reading the secrets.")
    secrets = _secrets.read_secrets(site.record, shown_survey.lists)
    remote.say("Pausing Docker's nodes.")
    _docker.pause(site)
    # Tasks may have moved since the plan was shown.  Now they stay where they are.
    hosts = run_on_each(read_host, [node.login for node in site.record.nodes])
    manager = connect_engine(site.record.managers[0].login)
    lists = _as_before_pause(read_objects(manager), site.record)
    plan = plan_move(_fetch_swarm(manager, shown_survey.added_labels), lists, hosts, time.time_ns())
    remote.refuse(plan.refusals)
    is_same = (
        plan.lines == shown_survey.plan.lines
        and plan.arrival.secrets == shown_survey.plan.arrival.secrets
    )
    if not is_same or _read_key_digest(manager, plan) != shown_survey.key_digest:
        raise PreconditionError("Docker's swarm has changed since the plan was shown.")
    site.record = msgspec.structs.replace(
        plan.record, sequence=site.record.sequence, key_digest=site.record.key_digest
    )
    site.advance(Stage.STOPPING)
    _docker.set_aside(site)
    site.advance(Stage.FORMING)
    site.run(lambda node, _shutdown: _scripts.try_overlays(site.record, node, plan.names_by_vni))
    _swarmd.form(site, plan, hosts, secrets)


def _as_before_pause(lists: Lists, record: Record) -> Lists:
    """Return the objects with each node's availability as it was before `_docker.pause`."""
    former_settings = {node.id: {"Availability": node.availability} for node in record.nodes}
    nodes = [
        {**node, "Spec": node["Spec"] | former_settings.get(node["ID"], {})}
        for node in lists["nodes"]
    ]
    return {**lists, "nodes": nodes}


def _finish(site: Site, name: str) -> int:
    destination_note = _addressing.remember(site.record, name)
    manager = _swarmd.connect_manager(site)
    has_just_moved = site.record.stage is Stage.STARTING
    if has_just_moved:
        _swarmd.finish(site)
    problems = _swarmd.list_left_data(manager)
    if shortage := retry(lambda: site.describe_shortage(manager, "swarmd")):
        problems.append(f"{shortage}.")
    if problems:
        raise SeveralError([f"The swarm has moved. {destination_note}", *problems])
    remote.say("The swarm has moved, and its services run.")
    remote.say(destination_note)
    node_ids = [node.id for node in site.record.nodes]
    return finishing.examine(manager, node_ids, finishing.SETTLING_S if has_just_moved else 0)
