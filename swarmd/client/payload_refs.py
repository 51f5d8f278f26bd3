"""Finds the secrets and configs that services name."""

import re
from collections.abc import Mapping, Sequence

from swarmd.client.http import Client, Json, filters, path
from swarmd.errors import InvalidArgumentError

_ID = re.compile(r"[0-9a-z]{25}")


def name_of(client: Client, kind: str, reference: str) -> str:
    """Return the name of the secret or config with this id, or any other reference unchanged."""
    payload = client.find(path(f"{kind}s", reference)) if _ID.fullmatch(reference) else None
    return str(payload["Spec"]["Name"]) if payload else reference


def named(client: Client, kind: str, names: Sequence[str]) -> dict[str, Json]:
    """The existing secrets or configs (`kind`) with these names, by name."""
    if not names:
        return {}
    # `name` is the only filter that Docker has for both kinds.  It also matches longer names.
    payloads = client.list(f"/{kind}s", filters({"name": list(names)}))
    return {item["Spec"]["Name"]: item for item in payloads if item["Spec"]["Name"] in names}


def with_ids(kind: str, references: Sequence[Json], found: Mapping[str, Json]) -> list[Json]:
    """A service's secrets or configs with the ids of those that `named` found.

    Raises:
        InvalidArgumentError: one of them does not exist.
    """
    noun = kind.capitalize()
    for reference in references:
        if reference[f"{noun}Name"] not in found:
            raise InvalidArgumentError(f"{kind} not found: {reference[f'{noun}Name']}")
    return [{**item, f"{noun}ID": found[item[f"{noun}Name"]]["ID"]} for item in references]
