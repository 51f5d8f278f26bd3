"""Stores which template an app was installed from, and what the user chose.

This *record* is a Docker config of the stack, so revisions, rollbacks and backups include it.
Whoever may deploy the stack can write the record, so the record must not hold permissions.
"""

import base64
from collections.abc import Mapping

import msgspec

from swarmd.client.http import Client, filters
from swarmd.errors import StateError
from swarmd.lib.printable import quote_word
from swarmd.model.names import APP_RECORD_LABEL, NAMESPACE_LABEL

RECORD_CONFIG = "swarmd-app"


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """An installed app.  See `catalogue.Entry` for the fields that name its template."""

    stack: str
    template: str = ""
    source: str = ""
    commit: str = ""
    digest: str = ""
    version: str = ""
    #: Unix time in seconds, for `${timestamp}`
    installed_at: int = 0
    domain: str = ""
    #: the parameters that the user has set, except passwords
    settings: Mapping[str, str] = {}
    #: the parameters that the user has set, and whose values are in secrets
    passwords: tuple[str, ...] = ()
    #: the secrets that the services use
    secrets: tuple[str, ...] = ()
    #: the user's own Compose file, which is merged over the template's
    override: str = ""
    #: For each service, the names of the labels that the template's file and the override set.
    labels: Mapping[str, tuple[str, ...]] = {}
    #: Each service's data mounts, as sources by target.  They must still be known after `down`.
    mounts: Mapping[str, Mapping[str, str]] = {}
    #: Whether values that the template leaves empty or public are filled in.  It is fixed at the
    #: installation, because the app's data may depend on the values that it got then.
    completes_values: bool = False


def fetch_record(client: Client, stack: str) -> Record | None:
    """Fetch the record of a stack, if it has one."""
    return next(iter(list_records(client, stack)), None) if stack else None


def list_records(client: Client, stack: str = "") -> list[Record]:
    """Fetch the record of one stack, or those of all.  Raises StateError for a damaged one."""
    records = fetch_records(client, stack)
    for owner, record in records.items():
        if record is None:
            raise StateError(describe_damage(owner))
    return list(filter(None, records.values()))


def fetch_records(client: Client, stack: str = "") -> dict[str, Record | None]:
    """Fetch records as `list_records` does, but by stack, with None for a damaged one."""
    labels = [APP_RECORD_LABEL, f"{NAMESPACE_LABEL}={stack}" if stack else NAMESPACE_LABEL]
    records: dict[str, Record | None] = {}
    for config in client.list("/configs", filters({"label": labels})):
        spec = config["Spec"]
        owner = spec["Labels"][NAMESPACE_LABEL]
        if spec["Name"] != f"{owner}_{RECORD_CONFIG}":
            continue
        try:
            record = msgspec.json.decode(base64.b64decode(spec.get("Data") or ""), type=Record)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            records[owner] = None
        else:
            records[owner] = msgspec.structs.replace(record, stack=owner)
    return dict(sorted(records.items()))


def describe_damage(stack: str) -> str:
    """Say that a stack's record cannot be read, and what to do."""
    return (
        f"the config {stack}_{RECORD_CONFIG} is damaged, or your role may not read it: "
        f"see `swarmd stack history {quote_word(stack)}` for who changed it"
    )
