"""Failures of what the swarm does by itself: backups, certificates, logins and notifications.  Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.published import find_route_blockers, list_route_ports
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.health.hosts import node_key
from swarmd.health.problem import CERTAIN, DAY, SLOW, Problem, Topic, of_service
from swarmd.lib.advice import NextStep
from swarmd.lib.printable import quote_word
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.receiver import Severity
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP
from swarmd.model.storage.credentials import (
    LASTING_KEYS,
    OTHER_REFUSALS,
    format_key_command,
    is_key_refusal,
)
from swarmd.model.storage.operation import Action, Backup, Operation, operation_id
from swarmd.ports import Crypto, Timestamp
from swarmd.routes.dns_settings import find_refusals
from swarmd.routes.report import certified
from swarmd.routes.table import all_routes
from swarmd.store.losses import find_last_backup
from swarmd.store.shared_volumes import list_outsiders
from swarmd.store.view import View
from swarmd.volumes import status
from swarmd.volumes.former_names import is_readable
from swarmd.volumes.lookups import homes_of, sharers
from swarmd.volumes.protection.homes import list_placed_tasks
from swarmd.volumes.recovery import (
    Disaster,
    find_earlier_backup,
    forecast_recovery,
    may_have_only_moved,
)
from swarmd.volumes.repository import (
    describe_repository_failure,
    find_repository_failures,
    find_twin_time,
    location_of,
)
from swarmd.volumes.requests import Request, requested
from swarmd.volumes.slots import bound_slots, find_slot, find_successor, follows_schedule
from swarmd.wire.times import rfc3339

#: A certificate that expires within this time needs the operator.
_EXPIRY_NOTICE = 14 * DAY
#: Another swarm counts as gone after this silence. A swarm saves its state daily, and looks for the
#: states of others only then.
_TWIN_SILENCE = 2 * DAY
#: How much of restic's error is quoted, so that a cause has room for the advice.
_QUOTED_CHARS = 300
#: No command starts a prune.
_PRUNE_OUTLOOK = "This is listed until one succeeds. The swarm tries again, at most once a day"


def backups(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield the failures of scheduled backups, trials and prunes, and the overdue backups."""
    for operation, text in status.problems(view, now):
        is_late = not operation.has_ended and status.overdue(operation, now)
        homes = homes_of(view, operation.service, operation.slot)  # one that waits has no node yet
        problem = Problem(
            key=f"backup/{operation.id}",
            topic=Topic.BACKUP,
            severity=Severity.WARNING if operation.action is Action.PRUNE else Severity.CRITICAL,
            title=f"the {operation.title} {'is overdue' if is_late else 'failed'}",
            cause=text if is_late else operation.failure,
            command="swarmd volume ps",
            since=operation.owed_since,
            grace=CERTAIN,
            follows=node_key(operation.node_id or next((home.id for home in homes), "")),
        )
        if is_key_refusal(location_of(view), operation.failure):
            problem = replace(problem, command=format_key_command(location_of(view)))
        elif operation.action is Action.PRUNE and not (is_late or operation.has_found_damage):
            cause = f"{problem.cause.removesuffix('.')}. {_PRUNE_OUTLOOK}"
            problem = replace(problem, cause=cause)
        elif not (is_late or operation.has_found_damage):
            problem = replace(problem, steps=_advise_retrying(view, operation, now))
        if operation.has_found_damage:
            problem = _describe_damage(operation, problem)
        service = view.service_named(operation.service)
        yield of_service(view, service, problem) if service else problem


def _advise_retrying(view: View, failed: Operation, now: Timestamp) -> Sequence[NextStep]:
    """Return the steps after a slot's backup or trial restore has failed.

    The problem of a trial ends only with a backup that passes one.
    """
    if not failed.service or failed.action not in (Action.BACKUP, Action.TRIAL):
        return ()
    if failed.action is Action.BACKUP:
        return _advise_backup(view, failed.subject, "try again, when that is mended", now)
    last = find_last_backup(view, (failed.service, failed.slot))
    if failed.reads_mirror:
        return ()
    if last and failed.backup and last.id != failed.backup.id:
        args = ("swarmd", "volume", "restore", "--trial", failed.subject)
        return (NextStep("try its newer backup", args),)
    return _advise_backup(view, failed.subject, "make a new backup, which you then try", now)


def _advise_backup(view: View, subject: str, purpose: str, now: Timestamp) -> Sequence[NextStep]:
    """Return the step that backs a slot up, or the steps of the refusal that it would meet."""
    try:
        requested(view, Request(action=Action.BACKUP, slot=subject), "", now)
    except SwarmError as refusal:
        return refusal.advice.steps
    service, slot = find_slot(view, subject)
    for home in homes_of(view, service.name, slot):
        if step := advise_on_other_users(view, service, slot, home):
            return (step,)
        if backup := find_earlier_backup(view, service, slot, home):
            # The node refuses a plain backup.
            return advise_choosing_data(view, service, slot, backup, unprotected="")
    return (NextStep(purpose, ("swarmd", "volume", "backup", subject)),)


def advise_on_other_users(view: View, service: Service, slot: int, home: Node) -> NextStep | None:
    """Return the step that must precede a backup or restore of volumes that another service uses."""
    removal = advise_removing_predecessor(view, service, slot, home)
    return removal or _advise_sharing_home(view, service, slot, home)


def _advise_sharing_home(view: View, service: Service, slot: int, home: Node) -> NextStep | None:
    """Return the step that takes a service into the home whose volume it uses, or None."""
    members = [view.spec(member) for member in sharers(view, service, slot)]
    for other, _ in list_outsiders(view, members):
        if any(task.node_id == home.id for task in list_placed_tasks(view, other)):
            return NextStep(
                f"keep {service.name} together with {other.name}, which uses one of its volumes",
                ("swarmd", "protect", view.spec(service).labels[NAMESPACE_LABEL]),
                "they may stop briefly",
                needs_administrator=True,
            )
    return None


def advise_removing_predecessor(
    view: View, service: Service, slot: int, home: Node
) -> NextStep | None:
    """Return the step that removes an idle service whose volumes another one uses now, or None.

    Its backups and moves would fail, because only the slot's own tasks may run during those.
    """
    successor = find_successor(view, service, slot, home)
    if successor is None:
        return None
    return NextStep(
        f"remove {service.name}, whose volumes {successor.name} uses now",
        ("swarmd", "service", "rm", service.name),
        f"the volumes stay, and only {successor.name} can back them up",
    )


def advise_choosing_data(
    view: View, service: Service, slot: int, backup: Backup, unprotected: str
) -> tuple[NextStep, ...]:
    """Return the ways to an earlier backup's data and to the present data.

    `unprotected` is a name for `protect`, or "".
    """
    subject = f"{service.name}.{slot}"
    protect = NextStep(
        "start the backups again", ("swarmd", "protect", unprotected), needs_administrator=True
    )
    restore = NextStep(
        "bring that backup back, if data is missing",
        ("swarmd", "volume", "restore", subject),
        "it replaces what was written since",
        loses_data=True,
        then=(protect,) if unprotected else (),
    )
    keep = NextStep(
        "go on with the present data",
        ("swarmd", "volume", "backup", "--allow-empty", subject),
        "the earlier backup is then no longer the last, and may be pruned",
        loses_data=True,
    )
    if not is_readable(view, service, slot, backup):
        return (keep,)
    trial = view.operations().get(operation_id(service.name, slot, Action.TRIAL))
    failure = trial.failure if trial and trial.backup and trial.backup.id == backup.id else ""
    if failure and not is_key_refusal(backup.location, failure):
        doubtful = restore._replace(purpose=f"{restore.purpose}, although its trial has failed")
        return keep, doubtful
    if may_have_only_moved(view, service, slot):
        # Without `--allow-empty`, the node still refuses a volume that was emptied since the move.
        args = ("swarmd", "volume", "backup", subject)
        return keep._replace(purpose=f"{keep.purpose}, if it was only moved", args=args), restore
    return restore, keep


def last_backup_key(subject: str) -> str:
    """Return the key of the problem that a slot such as db.1 needs a new backup."""
    return f"last-backup/{subject}"


def examine_last_backups(view: View, now: Timestamp) -> Iterator[Problem | None]:
    """Yield a problem for each scheduled slot whose last backup is not of its current volumes.

    Yield None for each other slot with a schedule.
    """
    for service, slot, home in bound_slots(view):
        if not (view.spec(service).labels.get(BACKUP) and follows_schedule(view, service, slot)):
            continue
        rebuild = forecast_recovery(
            view, service, slot, home, now, disaster=Disaster.ALL_HOSTS_LOST
        )
        if not rebuild.outdated_backup:
            yield None
            continue
        subject = f"{service.name}.{slot}"
        steps = _advise_backup(view, subject, "make one now, ahead of its schedule", now)
        problem = Problem(
            key=last_backup_key(subject),
            topic=Topic.BACKUP,
            severity=Severity.WARNING,
            title=f"{subject} needs a new backup",
            cause=rebuild.outdated_backup,
            command=next(
                (step.command for step in steps if step.args and not step.loses_data),
                "swarmd status",
            ),
            steps=steps,
            grace=SLOW,
            follows=node_key(home.id),
        )
        yield of_service(view, service, problem)


def find_closed_repositories(view: View) -> Iterator[Problem]:
    """Report the repositories that the leader's probes cannot open.

    If the repository of the swarm's state fails, its problem stands for all of them.
    """
    failures = find_repository_failures(view)
    if "" in failures:
        yield _describe_closed_location(view, failures[""])
        return
    for name, cause in failures.items():
        if service := view.service_named(name):
            step = NextStep(
                "make a new one, if they are gone for good", ("swarmd", "volume", "backup", name)
            )
            problem = Problem(
                key=f"repository/{name}",
                topic=Topic.BACKUP,
                severity=Severity.CRITICAL,
                title=f"the backups of {name} cannot be opened",
                cause=cause[:_QUOTED_CHARS],
                command=step.command,
                steps=(step,),
                grace=CERTAIN,
            )
            yield of_service(view, service, problem)


def _describe_closed_location(view: View, cause: str) -> Problem:
    if is_key_refusal(location_of(view), cause):
        advice = (
            f"{OTHER_REFUSALS}. Otherwise export new keys as {' and '.join(LASTING_KEYS)} first"
        )
        command = format_key_command(location_of(view))
    else:
        advice = 'See "A repository that cannot be opened" in the manual\'s page on backups'
        command = "swarmd volume backups"
    return Problem(
        key="repository",
        topic=Topic.BACKUP,
        severity=Severity.CRITICAL,
        title=describe_repository_failure(view),
        cause=f"{cause[:_QUOTED_CHARS]}. The leader has found that, so backups and restores "
        f"may fail on all nodes. {advice}",
        command=command,
        grace=CERTAIN,
    )


def find_twin(view: View, now: Timestamp) -> Iterator[Problem]:
    """Report another swarm that still writes to this swarm's location for backups."""
    twin_at = find_twin_time(view)
    if twin_at and now - twin_at < _TWIN_SILENCE:
        yield Problem(
            key="backup-twin",
            topic=Topic.BACKUP,
            title="another swarm writes to this swarm's backups",
            cause=f"it saved its state there at {rfc3339(twin_at)[:19]}Z. It may be a host that was "
            "recovered, or a rebuild for practice, and may run the same services. No restore here "
            "takes its backups unless you name them. Switch it off, or give it another --backup-to. "
            "This ends two days after its last backup",
            command="swarmd volume backups",
            grace=CERTAIN,
        )


def _describe_damage(prune: Operation, problem: Problem) -> Problem:
    problem = replace(
        problem,
        severity=Severity.CRITICAL,
        title=f"the backups of {prune.subject} are damaged",
        cause=f"{problem.cause}. New backups may share that data, and none is pruned. Check the "
        'storage, delete nothing, and see "A damaged repository" in the manual\'s page on backups',
        follows="",  # no outage of the node that found it explains it
    )
    if not prune.service:
        return problem
    args = ("swarmd", "volume", "restore", "--trial", prune.subject)
    trial = NextStep("see whether its last backup can still be restored", args)
    return replace(problem, command=trial.command, steps=(trial,))


def _find_blocked_ports(view: View) -> Iterator[Problem]:
    for service in find_route_blockers(view):
        ports = " or ".join(map(str, list_route_ports(view.spec(service))))
        problem = Problem(
            key=f"route-ports/{service.id}",
            topic=Topic.ROUTE,
            title=f"no route is answered on port {ports}",
            cause=f"{service.name} publishes it: give that service a route, or another port",
            command="swarmd route ls",
        )
        yield of_service(view, service, problem)


def _find_refused_providers(view: View) -> Iterator[Problem]:
    """Report the DNS providers whose stored settings are refused.

    They are reported at once, because the next order may be months away.
    """
    try:
        refusals = find_refusals(view.cluster.spec.labels if view.cluster else {})
    except InvalidArgumentError:  # the certificate of each host has that problem
        return
    for domain, refusal in refusals.items():
        yield Problem(
            key=f"dns-provider/{domain}",
            topic=Topic.CERTIFICATE,
            title=f"no certificate is ordered or renewed by the provider of {domain}",
            cause=refusal,
            command="swarmd route ls",
            grace=SLOW,
        )


def routes(view: View, crypto: Crypto, now: Timestamp) -> Iterator[Problem]:
    """Report routes that are closed, and certificates that are missing or about to expire."""
    route_table = all_routes(view, crypto)
    certificates_by_host = certified(view, crypto, route_table, now)
    yield from _find_refused_providers(view)
    if route_table.entries:
        yield from _find_blocked_ports(view)
    fault_counts = Counter(entry.route.service_id for entry in route_table.entries if entry.problem)
    closed_service_ids = {
        entry.route.service_id
        for entry in route_table.entries
        if entry.is_served and entry.route.is_closed
    }
    for entry in route_table.entries:
        host = entry.route.host
        address = entry.route.key[1]
        service_id = entry.route.service_id
        if entry.problem and (count := fault_counts.pop(service_id, 0)):
            which = f"{count} routes" if count > 1 else f"the route {address}"
            yield Problem(
                key=f"route/{service_id}",
                topic=Topic.ROUTE,
                severity=Severity.CRITICAL
                if service_id in closed_service_ids
                else Severity.WARNING,
                title=f"{which} of {entry.service} {'have' if count > 1 else 'has'} a fault",
                cause=entry.problem,
                command="swarmd route ls",
                stack=entry.stack,
                service_id=service_id,
            )
        if not entry.is_served or (certificate := certificates_by_host.pop(host, None)) is None:
            continue
        expires_soon = certificate.expires_at and certificate.expires_at - now < _EXPIRY_NOTICE
        # An ACME certificate may live for less than that, and has a problem if it is not renewed.
        if certificate.problem or (expires_soon and host in route_table.certificates):
            expires = f"it expires on {rfc3339(certificate.expires_at)[:10]}: put a new one into {certificate.issuer}"
            yield Problem(
                key=f"certificate/{host}",
                topic=Topic.CERTIFICATE,
                severity=Severity.CRITICAL
                if certificate.problem and expires_soon
                else Severity.WARNING,
                title=f"{host} needs a new certificate",
                cause=certificate.problem or expires,
                command="swarmd route ls",
                grace=SLOW,
                stack=entry.stack,
                service_id=service_id,
            )


def find_leftover_txt_records(view: View) -> Iterator[Problem]:
    """Report the TXT records of DNS-01 challenges that the leader cannot remove."""
    challenges = (txt for record in view.certificates().values() for txt in record.challenges)
    for txt in challenges:
        if txt.problem:
            yield Problem(
                key=f"txt-record/{txt.name}/{txt.value}",
                topic=Topic.CERTIFICATE,
                title=f"a TXT record at {txt.name} is left over",
                cause=f"{txt.problem}. If you remove the value {txt.value} by hand, the leader "
                "notices within an hour",
                command=f"dig -t TXT -q {quote_word(txt.name)}",
                grace=SLOW,
            )


def logins(view: View) -> Iterator[Problem]:
    """Report the registry logins whose renewal program fails."""
    for login in view.logins().values():
        if login.problem:
            yield Problem(
                key=f"login/{login.scope}",
                topic=Topic.LOGIN,
                title=f"the login for {login.scope} is not renewed",
                cause=login.problem,
                command="swarmd registry ls",
                grace=SLOW,
            )


def receivers(view: View) -> Iterator[Problem]:
    """Report the receivers that cannot be reached, so that the other receivers hear of it."""
    for receiver in view.receivers().values():
        if receiver.problem:
            yield Problem(
                key=f"receiver/{receiver.name}",
                topic=Topic.RECEIVER,
                title=f"the receiver {receiver.name} misses messages",
                cause=receiver.problem,
                command=f"swarmd notify test {receiver.name}",
                grace=SLOW,
            )
