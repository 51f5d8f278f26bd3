"""What a stack remembers of its template.

It is a config of the stack, so revisions, rollbacks and backups include it.  Whoever may deploy the
stack can write it, so it holds no permissions.
"""

import base64
from collections.abc import Mapping

import msgspec

from swarmd.client.http import Client, filters
from swarmd.errors import StateError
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
    #: service → the names of the labels that those two files set
    labels: Mapping[str, tuple[str, ...]] = {}
    #: service → target → where it has its data, which must be known also after `down`
    mounts: Mapping[str, Mapping[str, str]] = {}


def fetch_record(client: Client, stack: str) -> Record | None:
    """Fetch the record of a stack, if it has one."""
    return next(iter(list_records(client, stack)), None) if stack else None


def list_records(client: Client, stack: str = "") -> list[Record]:
    """Fetch the record of one stack, or those of all.  Raises StateError for a damaged one."""
    labels = [APP_RECORD_LABEL, f"{NAMESPACE_LABEL}={stack}" if stack else NAMESPACE_LABEL]
    records = []
    for config in client.list("/configs", filters({"label": labels})):
        spec = config["Spec"]
        owner = spec["Labels"][NAMESPACE_LABEL]
        if spec["Name"] != f"{owner}_{RECORD_CONFIG}":
            continue
        try:
            record = msgspec.json.decode(base64.b64decode(spec.get("Data") or ""), type=Record)
        except msgspec.DecodeError as error:
            raise StateError(
                f"the config {spec['Name']} is damaged, or your role may not read it: "
                f"see `swarmd stack history {owner}` for who changed it"
            ) from error
        records.append(msgspec.structs.replace(record, stack=owner))
    return sorted(records, key=lambda record: record.stack)
