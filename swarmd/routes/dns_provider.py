"""`swarmd dns-provider`: the process that makes one call to a DNS provider, by dns-lexicon.

The process reads a `ProviderCall` as JSON.  If the call fails, it prints why and exits with 1.  It
never prints a provider's own words, which may quote a URL with the password, or a token derived
from the password.
"""

import argparse
import contextlib
import difflib
import os
import socket
import ssl
import sys
from typing import Any

import dns.exception
import dns.message
import dns.rcode
import dns.tsig
import dns.update
import msgspec
import requests
from lexicon._private.discovery import find_missing_extras, find_providers
from lexicon.client import Client
from lexicon.config import ConfigResolver, DictConfigSource
from lexicon.exceptions import AuthenticationError, ProviderNotAvailableError

from swarmd.lib.trust import relax_libraries
from swarmd.linux.ca_roots import find_roots
from swarmd.ports.acme import AcmeError
from swarmd.ports.dns_zones import DnsProvider, TxtRecord
from swarmd.routes._dns_hazards import NOT_REPEATABLE, SINGLE_VALUE, explain_refusal
from swarmd.routes.dns_zones import ProviderCall

_REFUSALS = (AuthenticationError, dns.tsig.PeerError, dns.tsig.BadSignature)
_OUTAGES = (
    requests.ConnectionError,
    requests.Timeout,
    ConnectionError,
    TimeoutError,
    socket.gaierror,
    dns.exception.Timeout,
)
#: A CA's resolver should forget a name's old values before a failed order is repeated.
_SHORT_TTL_S = 120
#: Other providers keep lexicon's TTL of one hour, because some of them refuse less.
_SHORT_TTL_PROVIDERS = ("cloudflare", "ddns", "digitalocean", "hetzner", "ovh", "powerdns")


def main() -> None:
    """Read one call from standard input, and make it."""
    call = msgspec.json.decode(sys.stdin.buffer.read(), type=ProviderCall)
    if trusted := find_roots():  # else requests uses a list of its own
        os.environ["REQUESTS_CA_BUNDLE"] = trusted
    relax_libraries()
    try:
        with contextlib.redirect_stdout(sys.stderr):  # some providers print their requests
            _run(call)
    except AcmeError as error:
        sys.stdout.write(str(error))
        sys.exit(1)


def _run(call: ProviderCall) -> None:
    provider = call.provider
    zone = call.record.zone
    if refusal := explain_refusal(provider.name, zone or "DOMAIN"):  # even a login may write
        raise AcmeError(refusal)
    if call.action == "find":
        _check_installed(provider.name)
        return
    config = ConfigResolver()  # type: ignore[no-untyped-call]
    try:
        client = Client(config.with_dict({"provider_name": provider.name, "domain": zone}))
    except ProviderNotAvailableError:
        _check_installed(provider.name)  # it has the better message
        raise
    parser = argparse.ArgumentParser()
    client.provider_class.configure_parser(parser)
    defaults = vars(parser.parse_args([]))
    # Maps each variable that the provider knows to the name of its option.
    names = {f"LEXICON_{provider.name}_{option}".upper(): option for option in defaults}
    if not provider.variables.keys() <= names.keys():
        raise AcmeError(
            f"the secret of --acme-dns-secret has a variable that {provider.name} does not know: "
            f"write only {', '.join(names)}"
        )
    try:
        # Override the zone that lexicon has guessed from the public suffix list.  The provider
        # `ddns` reads the zone from its own options.
        options = _read_options(provider, names, defaults) | {"domain": zone}
        settings: dict[str, object] = {"domain": zone, provider.name: options}
        if provider.name in _SHORT_TTL_PROVIDERS:
            settings["ttl"] = _SHORT_TTL_S
        config.add_config_source(DictConfigSource(settings), 0)
        _execute(client, call)
    except AcmeError:
        raise
    except Exception as error:  # providers raise all kinds, also `Exception` itself
        reason = _explain(_find_cause(error), zone, ", ".join(names))
        raise AcmeError(f"the DNS provider {provider.name} {reason}") from None


def _check_installed(name: str) -> None:
    """Raise AcmeError unless this swarmd has the provider and the libraries that it needs."""
    providers = find_providers()
    by_cname = (
        "lead _acme-challenge by a CNAME record to a zone at another provider, and write "
        "--acme-dns DOMAIN=cname --acme-dns ZONE=PROVIDER"
    )
    if name not in providers:
        remedy = f"write its name in dns-lexicon, such as cloudflare or ddns, or {by_cname}"
        if similar := difflib.get_close_matches(name, providers, n=1, cutoff=0.7):
            remedy = f"did you mean {similar[0]}?"
        raise AcmeError(f"this swarmd has no DNS provider {name}: {remedy}")
    if find_missing_extras(name):
        remedy = by_cname
        if sys.prefix != sys.base_prefix:  # a virtual environment; the packages have no pip
            remedy = (
                f"install dns-lexicon[{name}] into swarmd's Python on each manager, or {remedy}"
            )
        raise AcmeError(f"the DNS provider {name} needs a library that this swarmd lacks: {remedy}")


def _read_options(
    provider: DnsProvider, names: dict[str, str], defaults: dict[str, object]
) -> dict[str, object]:
    options = dict(defaults)
    for variable, text in provider.variables.items():
        option = names[variable]
        match defaults[option]:
            case bool():
                options[option] = text.lower() in ("1", "true", "yes")
            case int() | float():
                options[option] = float(text)
            case _:
                options[option] = text
    return options


class _NotDoneError(Exception):
    """A provider has reported its failure by returning False."""


def _execute(client: Client, call: ProviderCall) -> None:
    record = call.record
    is_ddns = call.provider.name == "ddns"
    with client as operations:  # logs in
        if is_ddns:
            _check_update_responses(operations.provider)
        is_done = True
        if call.action != "login" and not _needs_change(operations, call):
            return
        if call.action == "add":
            is_done = operations.create_record("TXT", record.name, record.value)
        elif call.action == "remove" and call.provider.name == "godaddy":
            _remove_at_godaddy(operations.provider, record)
        elif call.action == "remove":
            is_done = operations.delete_record(None, "TXT", record.name, record.value)
        elif is_ddns:
            _send_empty_update(operations.provider)
    if is_done is False:
        raise _NotDoneError


def _needs_change(operations: Any, call: ProviderCall) -> bool:
    """Return whether the call must be made.

    Raises AcmeError.  The leader repeats calls, which some providers do not tolerate, so their
    records are read first.
    """
    name = call.provider.name
    record = call.record
    if name not in NOT_REPEATABLE:
        return True
    # The providers quote values differently, and one returns a list of them.
    values = [str(entry["content"]) for entry in operations.list_records("TXT", record.name)]
    is_present = any(record.value in value for value in values)
    if call.action == "add" and name in SINGLE_VALUE and values and not is_present:
        raise AcmeError(
            f"the DNS provider {name} cannot add a second TXT value to {record.name}: remove "
            "the one that is there if nothing needs it, or use a zone at another provider"
        )
    return is_present if call.action == "remove" else not is_present


def _remove_at_godaddy(godaddy: Any, record: TxtRecord) -> None:
    """Remove one value through GoDaddy's API.

    Lexicon would replace all TXT records of the zone with those of an earlier listing.
    """
    name = godaddy._relative_name(record.name)  # noqa: SLF001
    path = f"/domains/{godaddy.get_root_domain_name()}/records/TXT/{name}"
    entries = godaddy._get(path)  # noqa: SLF001
    others = [entry for entry in entries if entry["data"] != record.value]
    if others == entries:
        return
    if others:
        godaddy._put(path, others)  # noqa: SLF001
    else:
        godaddy._delete(path)  # noqa: SLF001


def _send_empty_update(ddns: Any) -> None:
    """Test the key with an empty update, because RFC 2136 has no login.

    This also works with a key that may change only some names.
    """
    ddns._run_query(dns.update.UpdateMessage(ddns.zone, keyring=ddns.keyring))  # noqa: SLF001


def _check_update_responses(ddns: Any) -> None:
    """Make a refused update raise an error.  Lexicon's `ddns` would take it for a success."""
    send = ddns._run_query  # noqa: SLF001

    def send_and_check(update: dns.message.Message) -> None:
        code = send(update).rcode()
        if code in (dns.rcode.NOTAUTH, dns.rcode.REFUSED):
            raise AuthenticationError
        if code != dns.rcode.NOERROR:
            raise _NotDoneError

    ddns._run_query = send_and_check  # noqa: SLF001


def _find_cause(error: BaseException) -> BaseException:
    """Return the request's own error, which a provider may have wrapped or failed to parse."""
    cause: BaseException | None = error
    while cause and not isinstance(cause, (requests.HTTPError, ssl.SSLError, *_OUTAGES)):
        cause = cause.__context__
    return cause or error


def _explain(error: BaseException, zone: str, variables: str) -> str:
    """Return what happened and what to do, using only the error's class and HTTP status."""
    response = error.response if isinstance(error, requests.HTTPError) else None
    status = 0 if response is None else response.status_code
    if isinstance(error, dns.tsig.PeerBadTime | dns.tsig.BadTime):
        return "has another time than the leader: correct their clocks"
    if isinstance(error, requests.exceptions.SSLError | ssl.SSLError):
        return "has a TLS certificate that is not trusted: add its CA to the managers' roots"
    if isinstance(error, _OUTAGES) or type(error) is OSError:
        return "cannot be reached: check that the managers can connect to it"
    if status == 429 or status >= 500:
        return f"answers {status}: wait until it has recovered"
    if isinstance(error, _REFUSALS) or status in (401, 403):
        failure = "refuses the credentials"
    elif isinstance(error, _NotDoneError):
        failure = "has not changed the record"
    else:
        failure = f"answers {status}" if status else f"fails with {type(error).__name__}"
    return (
        f"{failure}: give --acme-dns-secret a secret whose credentials may change the zone {zone} "
        f"({variables})"
    )
