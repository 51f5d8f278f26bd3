"""`swarmd secret`: data that only the tasks of chosen services see."""

from collections.abc import Sequence

import click

from swarmd.cli.command import Parsed, Session, command, repeated, switch
from swarmd.cli.commands import payloads
from swarmd.cli.flags.parse import label as label_value
from swarmd.cli.format.tables import Json
from swarmd.cli.remove import remove_each
from swarmd.client.http import path
from swarmd.errors import InvalidArgumentError
lazy from swarmd.cli.format.template import parse
lazy from swarmd.client.files import payload_data

_COLUMNS = "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}"
_PRETTY = """\
ID:              {{.ID}}
Name:              {{.Name}}
{{- if .Labels }}
Labels:
{{- range $k, $v := .Labels }}
 - {{ $k }}{{if $v }}={{ $v }}{{ end }}
{{- end }}{{ end }}
Driver:            {{.Driver}}
Created at:        {{.CreatedAt}}
Updated at:        {{.UpdatedAt}}
"""


@command("create", "SECRET [file|-]", count=(1, 2))
@click.option("-d", "--driver", default="", help="Secret driver")
@click.option(
    "--generate", default="", help='Let the swarm make the data ("password", "hex:64", "uuid")'
)
@repeated("-l", "--label", type=Parsed("list", label_value), text="Secret labels")
@click.option("--template-driver", default="", help="Template driver")
def create(
    session: Session,
    args: list[str],
    *,
    driver: str,
    label: Sequence[str],
    template_driver: str,
    generate: str = "",
) -> None:
    """Create a secret from a file or STDIN as content."""
    name, *files = args
    if driver and files:
        raise InvalidArgumentError("When using secret driver secret data must be empty")
    if generate and files:
        raise InvalidArgumentError("--generate and a file exclude each other: remove one")
    if not (driver or files or generate):
        raise InvalidArgumentError("secret file is required")
    data = payload_data(files[0], "secret") if files else b""
    drivers = {"Driver": driver, "Templating": template_driver}
    payloads.post(
        session.client, "secret", name, data, labels=label, drivers=drivers, generator=generate
    )


@command("reveal", "SECRET", count=(1, 1))
def reveal(session: Session, args: list[str]) -> None:
    """Print the value of a generated secret.

    It needs the role administer, and the history records it.
    """
    response = session.client.post(path("swarmd", "secrets", args[0], "reveal"))
    assert isinstance(response, dict)
    click.echo(response["Value"])


@command("rm", "SECRET [SECRET...]", count=(1, None))
@switch("--force", text="Remove a generated secret, although data may depend on it")
def rm(session: Session, args: list[str], *, force: bool) -> None:
    """Remove one or more secrets."""
    query = {"force": "1"} if force else None
    remove_each(args, lambda reference: session.client.delete(path("secrets", reference), query))


def _pretty(secret: Json) -> str:
    view = {
        **payloads.pretty_view(secret),
        "Driver": payloads.driver_name(secret["Spec"]),
    }
    return parse(_PRETTY).render(view)


ls = payloads.ls_command("secret", _COLUMNS)
inspect = payloads.inspect_command("secret", _pretty)
update = payloads.update_command("secret")
