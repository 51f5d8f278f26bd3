"""Adds and removes the TXT records of DNS-01, for the loop that orders certificates.

A TXT record is written to the store before it is sent to the provider, and stays in the store until
the zone's name servers no longer serve it.  That way the next leader can still remove it.  No
method waits for the name servers to catch up: the loop calls again later.
Providers are called one at a time, because some read a name's values and write them back.
"""

import contextlib
import logging
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.lib.tasks import convert_bugs
from swarmd.model.cluster import HOUR
from swarmd.model.routing.certificate import Certificate, DnsChallenge
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.ports.acme import Account, Acme, AcmeError
from swarmd.ports.dns_zones import DnsProvider, TxtRecord
from swarmd.routes._dns_hazards import REWRITES_ZONE, SINGLE_VALUE, explain_refusal, locate_value
from swarmd.routes.certificates import records_of
from swarmd.routes.dns_settings import DnsSettings
from swarmd.store.store import Store

log = logging.getLogger(__name__)

_MAX_CNAMES = 8
#: A record that a server still lacks after this time is reported as a problem.
_USUAL_PROPAGATION = 120 * SECOND
#: If a server still lacks the record after this time, the order fails.
_MAX_PROPAGATION = HOUR // 2
_MIN_REMOVAL_PAUSE = 15 * SECOND
_MAX_REMOVAL_PAUSE = HOUR
#: For this long, a CA's resolver may still have the value that a name had before.
_CACHE_LIFETIME = 60 * SECOND


@dataclass
class _Progress:
    """What this leader has done with a record."""

    #: The provider account of the last call.  It is kept in case the settings drop it before the
    #: record is removed.
    provider: DnsProvider | None
    #: None until the provider has confirmed the record, and again once its removal begins
    added_at: Timestamp | None = None
    removing_since: Timestamp | None = None
    retry_at: Timestamp = 0


class _RemovalOutcome(NamedTuple):
    """What follows from an attempt to remove a record."""

    may_forget: bool
    problem: str = ""


class NotReadyError(AcmeError):
    """The order stays open, and is tried again soon.  The text is empty while nothing is wrong."""


class NameInUseError(NotReadyError):
    """The order must wait, because its TXT value would replace that of another order."""


class DnsChallenges:
    """Manages the TXT records for one leadership term.

    `put(old, new)` replaces a stored certificate.
    """

    def __init__(
        self,
        store: Store,
        acme: Acme,
        put: Callable[[Certificate, Certificate], Awaitable[None]],
    ) -> None:
        self._store = store
        self._acme = acme
        self._put = put
        self._progress: dict[TxtRecord, _Progress] = {}
        #: the records that were removed within `_CACHE_LIFETIME`, and when
        self._removed_at: dict[TxtRecord, Timestamp] = {}

    async def prepare(self, record: Certificate, account: Account, settings: DnsSettings) -> None:
        """Advance the DNS-01 challenge of the certificate's order by one step.

        Return if the CA can verify the order now.  Raise NotReadyError if the caller has to call
        again later, and AcmeError if the order has failed.
        """
        if settings.problem:
            raise NotReadyError(settings.problem)
        challenge = record.open_challenge
        if challenge is None or challenge.problem:
            zone, name = await self.locate(record.host, settings)
            if self._is_in_use(name, settings):
                raise NameInUseError("")
            if not (value := await self._acme.fetch_dns_value(account, record.url)):
                return
            challenge = DnsChallenge(order=record.url, zone=zone, name=name, value=value)
            # A CA may ask again for a value that still awaits its removal.
            others = (
                other
                for other in record.challenges
                if _to_txt_record(other) != _to_txt_record(challenge)
            )
            await self._put(record, replace(record, challenges=(challenge, *others)))
        txt = _to_txt_record(challenge)
        if (provider := settings.find_provider(txt.name)) is None:
            raise AcmeError(f"{txt.zone} has lost its provider during the order")
        if refusal := explain_refusal(provider.name, settings.find_domain(txt.name)):
            raise AcmeError(refusal)
        progress = self._progress.get(txt)
        if progress is None or progress.added_at is None or progress.provider != provider:
            progress = self._progress[txt] = _Progress(provider)
            await self._acme.dns.add(provider, txt)
            progress.added_at = self._store.now()
            raise NotReadyError("")
        await self._check_servers(txt, progress.added_at, settings)

    def _is_in_use(self, name: str, settings: DnsSettings) -> bool:
        """Whether a new value would replace one that the CA needs, or still has in its cache."""
        provider = settings.find_provider(name)
        if provider is None or provider.name not in SINGLE_VALUE:
            return False
        since = self._store.now() - _CACHE_LIFETIME
        records = records_of(self._store.view())
        names = [txt.name for txt, at in self._removed_at.items() if at > since]
        # A removal that keeps failing must not hold up a renewal.
        names += (
            txt.name for record in records.values() for txt in record.challenges if not txt.problem
        )
        place = locate_value(provider.name, name)
        return any(locate_value(provider.name, other) == place for other in names)

    async def locate(self, host: str, settings: DnsSettings) -> tuple[str, str]:
        """Return the zone and name of the TXT record that the CA will look for.

        Raises NotReadyError.
        """
        if settings.problem:
            raise NotReadyError(settings.problem)
        try:
            return await self._follow_cnames(host, settings)
        except AcmeError as error:
            raise NotReadyError(str(error)) from error

    async def _follow_cnames(self, host: str, settings: DnsSettings) -> tuple[str, str]:
        parent = host.removeprefix("*.")
        name = challenge_name = f"_acme-challenge.{parent}"
        for _ in range(_MAX_CNAMES):
            if not (domain := settings.find_domain(name)):
                raise AcmeError(
                    f"{challenge_name} is a CNAME to {name}: add that zone to --acme-dns"
                )
            zone = await self._acme.dns.find_zone(domain, settings.resolvers)
            facts = await self._acme.dns.inspect(zone, name, settings.resolvers)
            if facts.hides_parent and name == challenge_name:
                raise AcmeError(
                    f"a record at {name} would hide {parent} from the zone's wildcard: copy the "
                    f"wildcard's records to {parent} and *.{parent}"
                )
            if facts.alias:
                name = facts.alias
            elif provider := settings.find_provider(name):
                if refusal := explain_refusal(provider.name, domain):
                    raise AcmeError(refusal)
                return zone, name
            else:
                raise AcmeError(
                    f"{name} has no CNAME record: add one to a name in a zone that has a provider "
                    "in --acme-dns"
                )
        raise AcmeError(
            f"the CNAME records of {challenge_name} form a loop or a long chain: shorten it"
        )

    async def _check_servers(
        self, txt: TxtRecord, added_at: Timestamp, settings: DnsSettings
    ) -> None:
        try:
            servers = await self._acme.dns.poll(txt, settings.resolvers)
        except AcmeError as error:
            problem = str(error)
        else:
            if not (lagging := [server for server, has_it in servers.items() if not has_it]):
                return
            problem = (
                f"the TXT record {txt.name} has not reached {', '.join(lagging)}: check the "
                "zone's NS records, or set --acme-dns-resolver if the CA sees other servers"
            )
        waited = self._store.now() - added_at
        if waited >= _MAX_PROPAGATION:
            raise AcmeError(problem)
        raise NotReadyError(problem if waited >= _USUAL_PROPAGATION else "")

    async def remove_unused(self, wanted: Collection[str], settings: DnsSettings) -> Timestamp:
        """Remove all TXT records except those of the open orders for `wanted`.

        Returns the time at which to call this method again.
        """
        wake_at = self._store.now() + HOUR
        for name, record in records_of(self._store.view()).items():
            for challenge in record.challenges:
                if not (name in wanted and challenge == record.open_challenge):
                    wake_at = min(wake_at, await self._remove(name, challenge, settings))
        return wake_at

    async def _remove(self, name: str, challenge: DnsChallenge, settings: DnsSettings) -> Timestamp:
        txt = _to_txt_record(challenge)
        now = self._store.now()
        progress = self._progress.setdefault(txt, _Progress(None))
        provider = settings.find_provider(txt.name) or progress.provider
        if provider == progress.provider and now < progress.retry_at:
            return progress.retry_at
        since = progress.removing_since or now
        progress = self._progress[txt] = _Progress(provider, removing_since=since)
        outcome = _judge_removal(
            error=await self._try_removal(txt, provider),
            is_served=await self._is_served(txt, settings),
            has_domain=bool(settings.find_domain(txt.name)),
            waited=now - since,
        )
        if outcome.problem:
            details = {"record": txt.name, "value": txt.value, "reason": outcome.problem}
            log.warning("could not remove a TXT record", extra=details)
        if outcome.may_forget:
            await self._forget(name, txt)
            return now
        if outcome.problem:
            await self._store_problem(name, challenge, outcome.problem)
        pause = min(max(now - since, _MIN_REMOVAL_PAUSE), _MAX_REMOVAL_PAUSE)
        progress.retry_at = self._store.now() + pause
        return progress.retry_at

    async def _store_problem(self, name: str, challenge: DnsChallenge, problem: str) -> None:
        record = records_of(self._store.view())[name]
        failing = replace(challenge, problem=problem)
        challenges = tuple(failing if other == challenge else other for other in record.challenges)
        await self._put(record, replace(record, challenges=challenges))

    async def _forget(self, name: str, txt: TxtRecord) -> None:
        record = records_of(self._store.view())[name]
        others = tuple(other for other in record.challenges if _to_txt_record(other) != txt)
        await self._put(record, replace(record, challenges=others))
        self._progress.pop(txt, None)
        now = self._store.now()
        recent = {old: at for old, at in self._removed_at.items() if at > now - _CACHE_LIFETIME}
        self._removed_at = recent | {txt: now}

    async def _try_removal(self, txt: TxtRecord, provider: DnsProvider | None) -> str:
        """Ask the provider to remove the record.  Return the reason for a failure, or ""."""
        if provider is None:
            return "the swarm has no credentials for its zone"
        if provider.name in REWRITES_ZONE:
            return f"the DNS provider {provider.name} would rewrite the whole zone"
        try:
            await convert_bugs(self._acme.dns.remove(provider, txt), AcmeError, AcmeError)
        except AcmeError as error:
            return str(error)
        return ""

    async def _is_served(self, txt: TxtRecord, settings: DnsSettings) -> bool | None:
        """Return whether any of the zone's servers has the record, or None if they do not answer."""
        with contextlib.suppress(AcmeError):
            poll = self._acme.dns.poll(txt, settings.resolvers)
            return any((await convert_bugs(poll, AcmeError, AcmeError)).values())
        return None


def _judge_removal(
    *, error: str, is_served: bool | None, has_domain: bool, waited: int
) -> _RemovalOutcome:
    """Decide whether a record may be forgotten after an attempt to remove it.

    `waited` is the time since the first attempt.  `is_served` is None if no server answers.
    """
    # The provider's success alone proves nothing, because dns-lexicon also reports success if it
    # has not found the record.  So no server may still serve the record.
    if not (error or is_served):
        return _RemovalOutcome(may_forget=True)
    # After a failed removal, a record that no server has may be forgotten.  The first attempt is an
    # exception, because the record may still be on its way to the servers.
    if waited and is_served is False:
        return _RemovalOutcome(may_forget=True)
    if waited < (_USUAL_PROPAGATION if error else _MAX_PROPAGATION):
        return _RemovalOutcome(may_forget=False)
    problem = error or "its provider has reported the removal, but a server still has it"
    # If no server answers and the settings have dropped the domain, the zone may be gone.  The
    # removal could then never succeed.
    return _RemovalOutcome(may_forget=is_served is None and not has_domain, problem=problem)


def _to_txt_record(challenge: DnsChallenge) -> TxtRecord:
    return TxtRecord(zone=challenge.zone, name=challenge.name, value=challenge.value)
