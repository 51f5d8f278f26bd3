"""The flags that give a user or a token its rights, and its lifetime."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click

from swarmd.cli.command import Parsed, repeated
from swarmd.cli.flags import parse
from swarmd.cli.format.tables import Json
from swarmd.errors import InvalidArgumentError

_ROLES = click.Choice(("discover", "read", "operate", "deploy", "administer"))
_DAY = 86_400 * 10**9
_GRANT_EXAMPLES = '"port=8000-8099", "network=proxy", "managers"'
_LIST_FIELD_BY_FLAG = {"stack": "Stacks", "grant": "Grants"}


def parse_lifetime(text: str) -> int:
    """Parse a duration, which may be in days, into nanoseconds."""
    days = re.fullmatch("([1-9][0-9]{0,4})d", text)
    return int(days[1]) * _DAY if days else parse.positive_duration(text)


ttl_flag = click.option(
    "--ttl",
    type=Parsed("duration", parse_lifetime),
    default="90d",
    help='Validity period, also in days (default "90d")',
)


def _add_flags[F: Callable[..., Any]](function: F, *flags: Any) -> F:
    for flag in reversed(flags):
        function = flag(function)
    return function


def new_rights_flags[F: Callable[..., Any]](function: F) -> F:
    """Add the rights flags of a `create` command."""
    return _add_flags(
        function,
        click.option("--role", type=_ROLES, help='Role to give (default "read")'),
        repeated(
            "--stack", text="Limit access to this stack, or a pattern (pr-*); may be repeated"
        ),
        repeated("--grant", text=f"Grant an extra permission ({_GRANT_EXAMPLES}); may be repeated"),
    )


def changed_rights_flags[F: Callable[..., Any]](function: F) -> F:
    """Add the rights flags of an `update` command."""
    return _add_flags(
        function,
        click.option("--role", type=_ROLES, help="New role"),
        repeated("--stack-add", text="Add a stack to the allowed stacks"),
        repeated("--stack-rm", text="Remove a stack from the allowed stacks"),
        click.option("--all-stacks", is_flag=True, help="Allow access to all stacks"),
        repeated("--grant-add", text=f"Add a grant ({_GRANT_EXAMPLES})"),
        repeated("--grant-rm", text="Remove a grant"),
    )


def new_rights(flags: Mapping[str, Any]) -> Json:
    """Return the rights fields of a request to create a user or token.  Raises InvalidArgumentError."""
    if flags["grant"] and not flags["role"]:
        raise InvalidArgumentError("grants are for deploying: add --role deploy")
    lists = {field: list(flags[flag]) for flag, field in _LIST_FIELD_BY_FLAG.items() if flags[flag]}
    return {"Role": flags["role"] or "read", **lists}


def changed_rights(flags: Mapping[str, Any], present: Json) -> Json:
    """Return the fields of `present` that the flags change.  Raises InvalidArgumentError."""
    body = {"Role": flags["role"]} if flags["role"] else {}
    for flag, field in _LIST_FIELD_BY_FLAG.items():
        current = present.get(field, [])
        added = flags[f"{flag}_add"]
        removed = flags[f"{flag}_rm"]
        if missing := [item for item in removed if item not in current]:
            raise InvalidArgumentError(
                f"{present['Name']} has no {flag} {missing[0]}; it has {', '.join(current) or 'none'}"
            )
        if added or removed:
            body[field] = [item for item in (*current, *added) if item not in removed]
    if flags["all_stacks"]:
        body["Stacks"] = []
    elif body.get("Stacks") == []:
        raise InvalidArgumentError(
            f"without its last stack, {present['Name']} would reach all stacks: add --all-stacks "
            "if you mean that"
        )
    return body


def rights_cells(one: Json) -> Sequence[str]:
    """Return the ROLE, STACKS and GRANTS cells for `one`, which is a user or a token."""
    return one["Role"], ",".join(one.get("Stacks") or "*"), ",".join(one.get("Grants") or "-")
