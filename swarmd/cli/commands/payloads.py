"""Builds the commands that `swarmd secret` and `swarmd config` have in common.

A *payload* is a secret or a config.  Throughout, `kind` is "secret" or "config".
"""

import base64
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus

import click

from swarmd.cli.command import FORMAT_HELP, Command, Parsed, Session, command, repeated, switch
from swarmd.cli.flags.parse import key_values
from swarmd.cli.format.listing import LabelsCell, Row, filter_value, listed, parsed_filters
from swarmd.cli.format.tables import Json, age, capitalized, go_time, natural_key, utc_now
from swarmd.cli.remove import remove_each
from swarmd.client.http import ApiError, Client, filters, path
from swarmd.client.payload_refs import name_of
from swarmd.errors import PreconditionError
from swarmd.lib.printable import in_values
lazy from swarmd.cli.format import go_types
lazy from swarmd.cli.format.objects import inspect_all
lazy from swarmd.client.files import payload_data
lazy from swarmd.wire.templates import check_payload

_HEADINGS = {
    "ID": "ID",
    "Name": "NAME",
    "Driver": "DRIVER",
    "CreatedAt": "CREATED",
    "UpdatedAt": "UPDATED",
    "Labels": "LABELS",
}


def ls_command(kind: str, columns: str) -> Command:
    """Build the `ls` command; `columns` is the default table."""

    @command("ls", help_text=f"List {kind}s.")
    @switch("-q", "--quiet", text="Only display IDs")
    @repeated(
        "-f", "--filter", "filter_", type=Parsed("filter", filter_value), text="Filter output"
    )
    @click.option("--format", "format_", default="", help=FORMAT_HELP)
    def ls(
        session: Session, args: list[str], *, quiet: bool, filter_: Sequence[str], format_: str
    ) -> None:
        del args
        _print_list(session.client, kind, filter_, columns, format_=format_, is_quiet=quiet)

    return ls


def inspect_command(kind: str, pretty_text: Callable[[Json], str]) -> Command:
    """Build the `inspect` command; `pretty_text` formats an object for `--pretty`."""

    @command(
        "inspect",
        f"{kind.upper()} [{kind.upper()}...]",
        count=(1, None),
        help_text=f"Display detailed information on one or more {kind}s.",
    )
    @click.option("-f", "--format", "format_", default="", help=FORMAT_HELP)
    @switch("--pretty", text="Print the information in a human friendly format")
    def inspect(session: Session, args: list[str], *, format_: str, pretty: bool) -> None:
        inspect_all(
            args,
            lambda reference: session.client.get(path(f"{kind}s", reference)),
            format_=format_,
            value_of=go_types.secret_value if kind == "secret" else go_types.config_value,
            pretty=pretty_text if pretty else None,
        )

    return inspect


def update_command(kind: str) -> Command:
    """Build the `update` command, which Docker does not have."""

    @command(
        "update",
        f"{kind.upper()} file|-",
        count=(2, 2),
        help_text=(
            f"Give a {kind} new data.\n\nThe services that use it get the data by a rolling update, "
            "ten seconds later or with their next update."
        ),
    )
    def update(session: Session, args: list[str]) -> None:
        reference, file = args
        _replace_data(session.client, kind, reference, payload_data(file, kind))

    return update


def rm_command(kind: str) -> Command:
    """Build the `rm` command."""

    @command(
        "rm",
        f"{kind.upper()} [{kind.upper()}...]",
        count=(1, None),
        help_text=f"Remove one or more {kind}s.",
    )
    def rm(session: Session, args: list[str]) -> None:
        remove_each(args, lambda reference: session.client.delete(path(f"{kind}s", reference)))

    return rm


def post(  # noqa: PLR0913 - the options are keywords
    client: Client,
    kind: str,
    name: str,
    data: bytes,
    *,
    labels: Sequence[str],
    drivers: Mapping[str, str],
    generator: str = "",
) -> None:
    """Create a secret or config (`kind`) and print its id.

    `drivers` maps a field of the spec, such as "Templating", to a driver's name, or to "" for none.
    """
    spec: Json = {"Name": name, "Labels": key_values(labels), "Data": _encode(data)}
    spec |= {member: {"Name": driver} for member, driver in drivers.items() if driver}
    spec |= {"Generator": generator} if generator else {}
    _check_template(kind, spec, data)
    try:
        answer = client.post(f"/{kind}s/create", spec)
    except ApiError as error:
        if error.status != HTTPStatus.CONFLICT:
            raise
        advice = f"To give it new data: swarmd {kind} update {name} FILE"
        raise PreconditionError(f"{error}. {advice}") from error
    assert isinstance(answer, dict)
    click.echo(answer["ID"])


def _replace_data(client: Client, kind: str, reference: str, data: bytes) -> None:
    """Replace only the data of a secret or config (`kind`), and print the reference."""
    name = name_of(client, kind, reference)  # The id may be that of an earlier revision.
    payload = client.get(path(f"{kind}s", name))
    spec = {**payload["Spec"], "Data": _encode(data)}
    _check_template(kind, spec, data)
    version = str(payload["Version"]["Index"])
    client.post(path(f"{kind}s", payload["ID"], "update"), spec, {"version": version})
    click.echo(reference)


def _check_template(kind: str, spec: Json, data: bytes) -> None:
    """Raise InvalidArgumentError if the data is an invalid template."""
    if spec.get("Templating"):
        check_payload(data, is_secret=kind == "secret")


def _encode(data: bytes) -> str:
    """Encode bytes as the API's JSON carries them."""
    return base64.b64encode(data).decode()


def _print_list(
    client: Client, kind: str, filter_: Sequence[str], columns: str, *, format_: str, is_quiet: bool
) -> None:
    """Print the objects of a kind, sorted by name.  `columns` is the default table."""
    payloads = client.list(f"/{kind}s", filters(parsed_filters(filter_)))
    payloads.sort(key=lambda item: natural_key(item["Spec"]["Name"]))
    now = utc_now()
    rows = [_row(kind, item, now) for item in payloads]
    text = listed(rows, _HEADINGS, format_=format_, default=columns, is_quiet=is_quiet)
    click.echo(text, nl=False)


def _row(kind: str, payload: Json, now: float) -> Row:
    spec = payload["Spec"]
    return {
        "ID": payload["ID"],
        "Name": spec["Name"],
        **({"Driver": driver_name(spec)} if kind == "secret" else {}),
        "CreatedAt": age(payload["CreatedAt"], now),
        "UpdatedAt": age(payload["UpdatedAt"], now),
        "Labels": LabelsCell(spec.get("Labels") or {}),
    }


def driver_name(spec: Json) -> str:
    """Return the name of a secret's external driver, or "" if the swarm stores the data."""
    return str((spec.get("Driver") or {}).get("Name", ""))


def pretty_view(found: Json) -> Json:
    """Return the fields that the `--pretty` templates of secrets and configs share."""
    return {
        "ID": found["ID"],
        "Name": found["Spec"]["Name"],
        "Labels": in_values(found["Spec"].get("Labels")),
        "CreatedAt": capitalized(go_time(found["CreatedAt"])),
        "UpdatedAt": capitalized(go_time(found["UpdatedAt"])),
    }
