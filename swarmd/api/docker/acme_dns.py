"""Tests new settings for the DNS-01 challenge before they are stored."""

import asyncio
from collections.abc import Collection, Mapping

from swarmd.api.cluster import Call
from swarmd.errors import InvalidArgumentError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing.routes import ACME_DNS, ACME_DNS_RESOLVER, ACME_DNS_SECRET, ACME_EMAIL
from swarmd.model.settings import value
from swarmd.ports import Crypto, Seconds
from swarmd.ports.acme import AcmeError
from swarmd.ports.dns_zones import DnsZones
from swarmd.routes.dns_settings import (
    DnsSettings,
    find_refusals,
    list_provider_names,
    read_dns_settings,
)
from swarmd.routes.secrets import find_secret

#: This is shorter than the timeout of the request itself.
_TIMEOUT_S: Seconds = 17.0
_MAX_TRIED_DOMAINS = 4


async def check_dns_settings(
    call: Call, old: Mapping[str, str], new: Mapping[str, str], crypto: Crypto
) -> None:
    """Raise SwarmError if the DNS settings have changed and do not work.

    Unchanged settings are not tested, so a failing provider does not block changes to the swarm's
    other labels.
    """
    labels = (ACME_DNS, ACME_DNS_SECRET, ACME_DNS_RESOLVER)
    if not new.get(ACME_DNS) or all(old.get(label) == new.get(label) for label in labels):
        return
    if not new.get(ACME_EMAIL):
        raise InvalidArgumentError("--acme-dns needs an account at the CA: add --acme-email")
    if refusals := find_refusals(new):
        raise InvalidArgumentError(refusals[min(refusals)])
    settings = read_dns_settings(call.view, crypto, new)
    secret = find_secret(call.view, "", value(new, ACME_DNS_SECRET) or "")
    if secret and (stack := secret.spec.labels.get(NAMESPACE_LABEL)):
        raise InvalidArgumentError(
            f"whoever deploys stack {stack} can read secret {secret.spec.name}: give "
            "--acme-dns-secret a secret of no stack, from `swarmd secret create`"
        )
    zones = call.cluster.dns_zones
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            tested_providers = await _try_logins(zones, settings, value(old, ACME_DNS) or ())
            for name in list_provider_names(value(new, ACME_DNS)):
                if name not in tested_providers:
                    await zones.check_installed(name)
    except AcmeError as error:
        raise InvalidArgumentError(str(error)) from error
    except TimeoutError:
        raise InvalidArgumentError(
            f"the DNS providers did not answer within {_TIMEOUT_S:g} seconds: check that the "
            "managers can reach them, and try again"
        ) from None
    # This check comes last.  A mistyped provider also lacks credentials, and the error about its
    # name is the more useful one.
    if settings.problem:
        raise InvalidArgumentError(settings.problem)


async def _try_logins(
    zones: DnsZones, settings: DnsSettings, old_domains: Collection[str]
) -> set[str]:
    """Test the logins for the first few domains, and return the providers that were tested.

    Domains that are not among `old_domains` come first.
    """
    tested_providers = set[str]()
    if settings.problem:
        return tested_providers
    domains = sorted(settings.providers, key=lambda domain: domain in old_domains)
    for domain in domains[:_MAX_TRIED_DOMAINS]:
        zone = await zones.find_zone(domain, settings.resolvers)
        if provider := settings.providers[domain]:
            await zones.check_login(provider, zone)
            tested_providers.add(provider.name)
    return tested_providers
