"""The leader's loop that orders and renews the certificates of routes by ACME.

An order is stored before the CA may issue its certificate, so a new leader finishes the same order.
A *round* is one pass of the loop.  The proxies get new certificates only between two rounds, so
that one reload serves many certificates.

A `Wish` holds the operator's ACME settings.  A *hint* is the time of renewal that the CA suggests.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError, SequenceError, SwarmError, UnavailableError
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import convert_bugs
from swarmd.model.cluster import HOUR
from swarmd.model.ids import RequestID
from swarmd.model.node import NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.model.routing.certificate import Certificate
from swarmd.model.routing.routes import ACME_EMAIL
from swarmd.model.spec import SECOND
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.acme import Account, AcmeError
from swarmd.ports.bundle import Ports
from swarmd.routes import certificates
from swarmd.routes.certificates import ACCOUNT, Keys, Wish, opened, records_of
from swarmd.routes.dns_challenges import DnsChallenges, NameInUseError, NotReadyError
from swarmd.routes.dns_settings import DnsSettings
from swarmd.routes.messages import proxy_nodes
from swarmd.routes.table import all_routes
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Delete, Kind, PutCertificate
from swarmd.store.sequencer import Write, nothing
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

log = logging.getLogger(__name__)

#: The most hosts that one round handles.
BATCH = 25
#: The most orders that are open at the CA at a time.  Each polls the CA twice a second.
_MAX_PARALLEL_ORDERS = 5
_ROUND_PAUSE_S: Seconds = 1.0
#: How long the loop waits for all proxies to answer a challenge.  A firewall may hide some.
_PROXIES_TIMEOUT_S: Seconds = 20.0
#: The wait before the CA is asked to check a DNS-01 challenge.  One address of a name server may
#: stand for many machines, and the CA may reach one that gets the TXT record later.
_ANYCAST_LAG_S: Seconds = 10.0
#: The first and the longest pause before a name is checked again.  A check costs the CA nothing.
_RECHECK_PAUSES = 5 * SECOND, 300 * SECOND
_NAME_IN_USE_PAUSE = 15 * SECOND
_POINT_HERE = (
    "Point the name at this swarm; if only the nodes cannot reach it, run "
    "`swarmd swarm update --acme-skip-check`"
)
_WATCHED_KINDS = frozenset((Kind.SERVICE, Kind.SPEC, Kind.SECRET, Kind.CLUSTER))


class _Recheck(NamedTuple):
    """When to check again whether the CA can verify a host."""

    due_at: Timestamp = 0
    #: The pause that led to `due_at`.  The next one is twice as long.
    pause: Timestamp = 0


class Ordering:
    """Orders certificates during one leadership term.

    `publish` gives the stored certificates to the proxies.
    """

    def __init__(
        self, store: Store, ports: Ports, publish: Callable[[], None], on_need: Callable[[], None]
    ) -> None:
        self._store = store
        self._publish = publish
        self._on_need = on_need
        self._acme = ports.acme
        self._crypto = ports.crypto
        self._random = ports.random
        #: Wakes `run` for another round.
        self._bell = Bell()
        #: True once there is work, which `on_need` announces.  Most swarms never have any.
        self.is_needed = False
        self._wish: Wish | None = None
        self._challenges = DnsChallenges(store, ports.acme, self._put)
        #: Maps the name of each certificate to the id of its oldest service.
        self._hosts: Mapping[str, str] = {}
        #: The hosts that are not ready for an order yet, each with the time of its next check.
        self._checks: dict[str, _Recheck] = {}
        #: When to ask for the CA's hint again, by record id.
        self._next_hint_at: dict[str, Timestamp] = {}

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Watch the store for changes while the block runs."""
        unwatch = self._store.watch(self._on_change)
        try:
            self._on_change(None)
            yield
        finally:
            unwatch()

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        view = self._store.glance()
        is_acme_in_use = view.certificates() or (
            view.cluster and view.cluster.spec.labels.get(ACME_EMAIL)
        )
        if is_acme_in_use and (
            touched is None or any(change.kind in _WATCHED_KINDS for change in touched)
        ):
            if not self.is_needed:
                self.is_needed = True
                self._on_need()
            self._bell.ring()

    async def run(self) -> None:
        """Order and renew certificates until cancelled."""
        while True:
            try:
                wake_at = min(await self._round(), await self._remove_txt_records())
            except (UnavailableError, SequenceError) as error:
                log.debug("could not store a certificate's state", extra={"reason": str(error)})
                wake_at = 0
            await self._bell.wait(max(0, wake_at - self._store.now()) / SECOND)
            await asyncio.sleep(_ROUND_PAUSE_S)

    async def _round(self) -> Timestamp:
        """Run one round, and return the time at which there is work again."""
        # This empty write fails on a deposed leader, which must not order from its old records.
        await self._store.write(Write(request_id=RequestID(""), principal="", decide=nothing))
        view = self._store.view()
        now = self._store.now()
        wish, _ = certificates.wish_of(view, self._crypto)
        served_hosts = certificates.hosts_of(all_routes(view, self._crypto))
        self._hosts = certificates.names_to_order(served_hosts, wish)
        for old, new in certificates.tidied(view, served_hosts, wish, now):
            await self._put(old, new)
        if wish != self._wish:
            self._wish = wish
            self._checks = {}
            self._next_hint_at = {}
        hosts = [host for host in self._hosts if wish and wish.covers(host)]
        account = await self._ensure_account(wish) if wish and hosts else None
        records = records_of(self._store.view())
        now = self._store.now()
        self._publish()  # the table includes the challenges of all hosts that are due by `now`
        if wish is None or account is None:
            return now + HOUR
        self._checks = {host: check for host, check in self._checks.items() if host in self._hosts}
        attempt_times = {host: self._next_attempt_at(host, records, wish) for host in hosts}
        paused_until = certificates.paused_until(account, wish)
        if paused_until > now:
            return min(paused_until, now + HOUR)
        hosts_with_order = {host for host, record in records.items() if record.url}
        due_hosts = (host for host in hosts if attempt_times[host] <= now)
        # Orders that have begun come first, and then the hosts that have been due the longest.
        queue = sorted(
            due_hosts, key=lambda host: (host not in hosts_with_order, attempt_times[host])
        )
        if batch := queue[:BATCH]:
            await self._order_all(batch, wish, account.thumbprint)
            return now
        current_certificates = [
            records[name] for name in hosts if certificates.due_at(records.get(name), wish) > now
        ]
        next_hint_at = await self._ask_hints(current_certificates, wish, account)
        return min(now + HOUR, next_hint_at, *attempt_times.values())

    async def _remove_txt_records(self) -> Timestamp:
        wish = self._wish
        dns_hosts = {
            host for host in self._hosts if wish and wish.covers(host) and wish.uses_dns(host)
        }
        return await self._challenges.remove_unused(dns_hosts, wish.dns if wish else DnsSettings())

    def _next_attempt_at(self, host: str, records: certificates.Records, wish: Wish) -> Timestamp:
        record = records.get(host)
        recheck = self._checks.get(host, _Recheck())
        due_at = certificates.due_at(record, wish)
        return max(due_at, certificates.paused_until(record, wish), recheck.due_at)

    async def _ensure_account(self, wish: Wish) -> Certificate:
        records = records_of(self._store.view())
        if account := certificates.account_of(records, wish):
            if account.email != wish.account.email:
                old = account
                account = replace(old, email=wish.account.email, url="")
                await self._put(old, account)
            return account
        key, thumbprint = await self._acme.new_key()
        directory = wish.account.directory
        email = wish.account.email
        new = Certificate(host=ACCOUNT, directory=directory, email=email, thumbprint=thumbprint)
        if wish.account.binding:
            new = replace(new, binding_id=wish.account.binding[0])
        new = self._seal(new, Keys(key=key))
        await self._put(records.get(ACCOUNT), new)
        return new

    # ---- orders

    async def _order_all(self, hosts: Sequence[str], wish: Wish, thumbprint: str) -> None:
        http_hosts = [host for host in hosts if not wish.uses_dns(host)]
        await self._await_proxies(
            [host for host in http_hosts if host not in self._checks], thumbprint
        )
        async with asyncio.TaskGroup() as group:
            hosts_to_check = http_hosts if wish.checks else ()
            checks = {
                host: group.create_task(self._check(host, thumbprint)) for host in hosts_to_check
            }
        accounts_by_begun_host: dict[str, Account] = {}
        for host in hosts:
            view = self._store.view()
            current_wish, _ = certificates.wish_of(view, self._crypto)
            if current_wish != wish:
                return
            if host in checks and (problem := checks[host].result()):
                await self._postpone(host, f"{problem}. {_POINT_HERE}")
            elif certificates.paused_until(self._get_record(ACCOUNT), wish) <= self._store.now():
                try:
                    accounts_by_begun_host[host] = await convert_bugs(
                        self._begin(host, wish), AcmeError, SwarmError
                    )
                    self._checks.pop(host, None)
                except NameInUseError:  # this is not a failure, so the pause does not grow
                    self._checks[host] = _Recheck(self._store.now() + _NAME_IN_USE_PAUSE)
                except NotReadyError as error:
                    await self._postpone(host, str(error))
                except AcmeError as error:
                    self._checks.pop(host, None)
                    await self._record_outcome({host: error}, wish)
            if len(accounts_by_begun_host) == _MAX_PARALLEL_ORDERS or (
                accounts_by_begun_host and host == hosts[-1]
            ):
                await self._finish_all(accounts_by_begun_host, wish)
                accounts_by_begun_host = {}

    async def _check(self, host: str, thumbprint: str, address: str = "") -> str:
        """Return why the host's HTTP-01 challenge would fail, or "" if the swarm answers it."""
        try:
            return await convert_bugs(self._acme.check(host, thumbprint, address), AcmeError)
        except AcmeError as error:
            return str(error)

    async def _await_proxies(self, hosts: Sequence[str], thumbprint: str) -> None:
        """Wait until all proxies answer the challenges.

        The CA may ask any node, and each node has to reload its proxy first.
        """

        async def await_one(address: str) -> None:
            for host in hosts:
                while await self._check(host, thumbprint, address):  # noqa: ASYNC110
                    await asyncio.sleep(0.5)

        view = self._store.view()
        proxy_ids = proxy_nodes(view)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_PROXIES_TIMEOUT_S), asyncio.TaskGroup() as group:
                for node in view.nodes().values():
                    if node.id in proxy_ids and node.status.state is NodeState.READY:
                        group.create_task(await_one(node.status.addr))

    async def _postpone(self, host: str, problem: str) -> None:
        first_pause, longest_pause = _RECHECK_PAUSES
        last_pause = self._checks.get(host, _Recheck()).pause
        pause = min(2 * last_pause, longest_pause) if last_pause else first_pause
        self._checks[host] = _Recheck(self._store.now() + pause, pause)
        if problem:
            record = self._get_record(host)
            await self._put_failure(record, replace(record, problem=problem))

    async def _record_outcome(self, errors: Mapping[str, AcmeError], wish: Wish) -> None:
        """Store the outcome of a batch of orders in the account's and the hosts' records.

        Several failures in one batch count as one failure of the account.  The account's record is
        left as it is if the new record would shorten a running pause.
        """
        now = self._store.now()
        account = self._get_record(ACCOUNT)
        worst_error = max(
            errors.values(), key=lambda error: (error.is_down, error.wait_s), default=None
        )
        new_account = (
            certificates.account_failed(account, wish, worst_error, now)
            if worst_error
            else certificates.mended(account)
        )
        if certificates.paused_until(account, wish) <= max(now, new_account.retry_at):
            await self._put(account, new_account)
        for host, error in errors.items():
            record = self._get_record(host)
            await self._put_failure(record, certificates.failed(record, wish, error, now))

    async def _begin(self, host: str, wish: Wish) -> Account:
        """Store an order for the host unless it has one, and return the ACME account.

        For DNS-01, also publish the order's TXT record.
        """
        account_record = self._get_record(ACCOUNT)
        record = self._get_record(host)
        if not account_record.url:
            url = await self._acme.register(self._build_account(wish, account_record))
            registered = replace(account_record, url=url)
            await self._put(account_record, registered)
            account_record = registered
        account = self._build_account(wish, account_record)
        keys = opened(self._crypto, record)
        if not (record.url and record.thumbprint == account_record.thumbprint):
            if wish.uses_dns(host):
                # Find the DNS zone before ordering, because an order that cannot be validated still
                # counts against the CA's rate limit for all hosts.
                await self._challenges.locate(host, wish.dns)
            private_key, _ = await self._acme.new_key()
            keys = replace(keys, key=private_key)
            url = await self._acme.order(account, host, keys.key)
            begun = self._seal(replace(record, url=url, thumbprint=account_record.thumbprint), keys)
            await self._put(record, begun)
        if wish.uses_dns(host):
            await self._challenges.prepare(self._get_record(host), account, wish.dns)
        return account

    async def _finish_all(self, begun: Mapping[str, Account], wish: Wish) -> None:
        errors: dict[str, AcmeError] = {}
        store_errors: list[Exception] = []

        async def finish_one(host: str) -> None:
            by_dns = wish.uses_dns(host)
            try:
                await convert_bugs(self._finish(host, begun[host], by_dns), AcmeError, SwarmError)
            except AcmeError as error:
                is_checked = wish.checks and not by_dns
                errors[host] = await self._diagnose(host, error) if is_checked else error
            except (UnavailableError, SequenceError) as error:  # avoid an ExceptionGroup
                store_errors.append(error)

        async with asyncio.TaskGroup() as group:
            for host in begun:
                group.create_task(finish_one(host))
        await self._record_outcome(errors, wish)
        if store_errors:
            raise store_errors[0]

    async def _diagnose(self, host: str, error: AcmeError) -> AcmeError:
        """Add the host's addresses that do not answer to the error, if they may be its cause.

        Let's Encrypt tries only one IPv4 and one IPv6 address, so a single dead address can fail an
        order.
        """
        if error.is_down or error.wait_s:
            return error
        silent = await self._acme.find_silent_addresses(host)
        if not silent:
            return error
        return AcmeError(
            f"{error}. The leader gets no answer on port 80 of {', '.join(silent)}: if clients "
            "get none either, remove that from the name's DNS records"
        )

    async def _finish(self, host: str, account: Account, by_dns: bool) -> None:
        if by_dns:
            await asyncio.sleep(_ANYCAST_LAG_S)
        account_record = self._get_record(ACCOUNT)
        record = self._get_record(host)
        keys = opened(self._crypto, record)
        chain, issuer = await self._acme.finish(account, host, keys.key, record.url, by_dns)
        now = self._store.now()
        try:
            facts = self._crypto.site_facts(f"{chain}\n{keys.key}")
        except InvalidArgumentError as error:
            raise AcmeError("the CA has sent a damaged certificate") from error
        if host not in facts.names or facts.not_after <= now:
            raise AcmeError("the CA has sent a certificate that is expired, or for another name")
        new = Certificate(
            host=host,
            directory=account.directory,
            issuer=issuer,
            issued_at=now,
            expires_at=facts.not_after,
            challenges=record.challenges,
        )
        new = replace(new, renew_at=certificates.renewal(new, account_record))
        new = self._seal(new, Keys(pem=facts.pem))
        event_text = (
            f"{host} got a certificate from {issuer}, valid until {rfc3339(new.expires_at)}"
        )
        await self._put(record, new, event_text)
        log.info("a route got a certificate", extra={"host": host, "issuer": issuer})

    # ---- the CA's hints

    async def _ask_hints(
        self, records: Sequence[Certificate], wish: Wish, account_record: Certificate
    ) -> Timestamp:
        """Ask the CA when to renew these certificates, and return when to ask again.

        A hint is stored only if the old or the new time of renewal comes before the next query.
        """
        now = self._store.now()
        account = self._build_account(wish, account_record)
        self._next_hint_at = {
            certificate.id: self._next_hint_at.get(certificate.id, now) for certificate in records
        }
        waiting = [
            certificate for certificate in records if self._next_hint_at[certificate.id] <= now
        ]
        for record in waiting[:BATCH]:
            chain = opened(self._crypto, record).pem.partition("-----BEGIN PRIVATE")[0]
            try:
                renew_s, ask_again_s = await convert_bugs(
                    self._acme.hint(account, chain), AcmeError, AcmeError
                )
            except AcmeError as error:
                log.info("the CA gave no hint for renewals", extra={"reason": str(error)})
                self._next_hint_at |= {certificate.id: now + HOUR for certificate in waiting}
                self._next_hint_at[record.id] = now + 6 * HOUR  # only this one may be unknown
                break
            pause_s = min(max(ask_again_s, 60), 86_400)  # between a minute and a day
            ask_at = now + int(pause_s * SECOND)
            self._next_hint_at[record.id] = ask_at
            if renew_s is not None:
                renew_at = certificates.renewal(record, account_record, now + int(renew_s * SECOND))
                if min(renew_at, record.renew_at) <= ask_at:
                    await self._put(record, replace(record, renew_at=renew_at))
                    self._bell.ring()
        return min(self._next_hint_at.values(), default=now + HOUR)

    # ---- the records

    def _get_record(self, host: str) -> Certificate:
        """Return the host's stored record, or an empty one."""
        stored = records_of(self._store.glance()).get(host)
        return stored or self._seal(Certificate(host=host), Keys())

    def _build_account(self, wish: Wish, account_record: Certificate) -> Account:
        return replace(
            wish.account, key=opened(self._crypto, account_record).key, url=account_record.url
        )

    def _seal(self, record: Certificate, keys: Keys) -> Certificate:
        return certificates.sealed(self._crypto, record, keys, self._random.token(44))

    async def _put_failure(self, old: Certificate, new: Certificate) -> None:
        """Store a failure.

        Only the first of several failures in a row becomes an event, because the CA's error text
        differs each time.
        """
        if old.problem != new.problem:
            log.warning(
                "a route got no certificate", extra={"host": new.host, "reason": new.problem}
            )
        event_text = "" if old.problem else f"{new.host} got no certificate: {new.problem}"
        await self._put(old, new, event_text)

    async def _put(
        self, old: Certificate | None, new: Certificate | None, event_text: str = ""
    ) -> None:
        """Replace the record `old` by `new`.  Either may be None, to create or delete a record.

        Raises SequenceError if the stored record is no longer `old`, because an earlier write has
        been committed meanwhile.
        """

        def decide(view: View, _now: Timestamp) -> Iterator[Change]:
            if new and records_of(view).get(new.host) not in (None, old):
                raise SequenceError
            if old and old.id in view.certificates() and not (new and new.id == old.id):
                yield Delete(kind=Kind.CERTIFICATE, id=old.id)
            if new:
                reason = Reason(Cause.CERTIFICATE, event_text) if event_text else None
                service_id = self._hosts.get(new.host, "")
                yield PutCertificate(record=new, service_id=service_id, reason=reason)

        if new != old:
            await self._store.write(
                Write(
                    request_id=RequestID(""),
                    principal="routes",
                    decide=lambda view, now: list(decide(view, now)),
                )
            )
