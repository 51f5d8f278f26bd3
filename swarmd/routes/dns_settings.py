"""The swarm's settings for DNS-01: the domains, their providers and the credentials.

No error quotes the secret's data.
"""

import re
from collections.abc import Mapping, Sequence

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.lib.env_comments import strip_comment
from swarmd.model.routing import routes
from swarmd.ports import Crypto
from swarmd.ports.dns_zones import DnsProvider
from swarmd.routes._dns_hazards import explain_refusal
from swarmd.routes.secrets import secret_text
from swarmd.store.view import View

#: In place of a provider: the domain's challenges have CNAME records that lead to another domain.
_CNAME_ONLY = "cname"
_ASSIGNMENT = re.compile(r"(?:export\s+)?(LEXICON_[A-Z0-9]+_[A-Z0-9_]+)\s*=(.+)")
#: Quotes and comments are those of a `.env` file.  A `$` or `\` is a part of the value.
_QUOTED = re.compile(r"""(["'])(.+?)\1(?:[ \t]++#.*)?""")
#: Lexicon would also take a path for these, and read that file on whichever manager leads.
_KEY_VARIABLES = (
    "LEXICON_GOOGLECLOUDDNS_AUTH_SERVICE_ACCOUNT_INFO",
    "LEXICON_TRANSIP_AUTH_API_KEY",
)


class DnsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings for DNS-01, which are empty in a swarm that uses only HTTP-01."""

    #: The provider account of each domain, or None for a domain without credentials.
    providers: Mapping[str, DnsProvider | None] = {}
    resolvers: tuple[str, ...] = ()
    #: Why the secret cannot be used.  A problem holds up only the hosts of these domains.
    problem: str = ""

    def find_domain(self, name: str) -> str:
        """Return the longest domain that contains the name, or "" if none does."""
        while name and name not in self.providers:
            name = name.partition(".")[2]
        return name

    def find_provider(self, name: str) -> DnsProvider | None:
        """Return the provider account that can change the name's records."""
        return self.providers.get(self.find_domain(name))


def read_dns_settings(view: View, crypto: Crypto, labels: Mapping[str, str]) -> DnsSettings:
    """Return the settings in the labels.

    An invalid label raises InvalidArgumentError.  An invalid secret is reported in `problem`.
    """
    if not labels.get(routes.ACME_DNS):
        return DnsSettings()
    domains: dict[str, str] = routes.option(labels, routes.ACME_DNS)
    secret = routes.option(labels, routes.ACME_DNS_SECRET)
    try:
        accounts = _read_accounts(view, crypto, secret, domains)
        problem = ""
    except InvalidArgumentError as error:
        accounts = {}
        problem = str(error)
    return DnsSettings(
        providers={domain: accounts.get(name) for domain, name in domains.items()},
        resolvers=routes.option(labels, routes.ACME_DNS_RESOLVER) or (),
        problem=problem,
    )


def list_provider_names(domains: Mapping[str, str]) -> list[str]:
    """Return the providers that a value of `ACME_DNS` names."""
    return sorted(set(domains.values()) - {_CNAME_ONLY})


def find_refusals(labels: Mapping[str, str]) -> dict[str, str]:
    """For each domain whose provider swarmd refuses to use, return the reason.

    Raises InvalidArgumentError.
    """
    domains = routes.option(labels, routes.ACME_DNS) if labels.get(routes.ACME_DNS) else {}
    refusals = {domain: explain_refusal(name, domain) for domain, name in domains.items()}
    return {domain: refusal for domain, refusal in refusals.items() if refusal}


def _read_accounts(
    view: View, crypto: Crypto, secret: str | None, domains: Mapping[str, str]
) -> dict[str, DnsProvider]:
    """Return the accounts by provider name.  Each gets only its own variables from the secret."""
    if not (names := list_provider_names(domains)):
        raise InvalidArgumentError(
            "no zone has a provider: add --acme-dns ZONE=PROVIDER for the zone of the CNAME's target"
        )
    if not secret:
        raise InvalidArgumentError(
            "--acme-dns needs credentials: name their secret with --acme-dns-secret"
        )
    variables = _parse_variables(secret_text(view, crypto, "", secret), secret)
    accounts = {}
    for name in names:
        prefix = f"LEXICON_{name.upper()}_"
        provider_variables = {
            key: text for key, text in variables.items() if key.startswith(prefix)
        }
        if not provider_variables:
            raise InvalidArgumentError(
                f"secret {secret} has no credentials for {name}: check that provider's name, or "
                f"add a line such as {prefix}AUTH_TOKEN=…"
            )
        _check_variables(
            provider_variables, [domain for domain in domains if domains[domain] == name], secret
        )
        accounts[name] = DnsProvider(name, provider_variables)
    return accounts


def _is_within_domain(name: str, domain: str) -> bool:
    """Return whether `name` is `domain` itself or one of its subdomains."""
    return name == domain or name.endswith(f".{domain}")


def _check_variables(variables: Mapping[str, str], domains: Sequence[str], secret: str) -> None:
    """Refuse variables that would pass a provider's login and fail later."""
    shortest = min(domains, key=len)
    has_several_zones = not all(_is_within_domain(domain, shortest) for domain in domains)
    for variable, text in variables.items():
        if variable in _KEY_VARIABLES and not text.startswith("base64::"):
            raise InvalidArgumentError(
                f"secret {secret} must have the key itself: write {variable}=base64:: and then "
                "the output of `base64 -w0 FILE`"
            )
        if variable.endswith("_ZONE_ID") and has_several_zones:
            raise InvalidArgumentError(
                f"the ZONE_ID in secret {secret} would put the records of other domains and of "
                f"{shortest} into one zone: remove that line"
            )


def _parse_variables(text: str, secret: str) -> dict[str, str]:
    variables = {}
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if (match := _ASSIGNMENT.fullmatch(line)) and (value := _parse_value(match[2])):
            variables[match[1]] = value
        elif line and not line.startswith("#"):
            raise InvalidArgumentError(
                f"line {number} of secret {secret}: write LEXICON_PROVIDER_OPTION=VALUE, such as "
                "LEXICON_CLOUDFLARE_AUTH_TOKEN=…"
            )
    return variables


def _parse_value(text: str) -> str:
    """Return a variable's value, or "" if it has none or its quotes do not match."""
    if text.lstrip().startswith(("'", '"')):
        quoted = _QUOTED.fullmatch(text.lstrip())
        return quoted[2] if quoted else ""
    return strip_comment(text)
