"""`swarmd config`: files that the tasks of chosen services see, and everybody may read."""

import base64
from collections.abc import Sequence

import click

from swarmd.cli.command import Parsed, Session, command, repeated
from swarmd.cli.commands import payloads
from swarmd.cli.flags.parse import label as label_value
from swarmd.cli.format.tables import Json
from swarmd.errors import InvalidArgumentError
lazy from swarmd.cli.format.template import parse
lazy from swarmd.client.files import payload_data

_COLUMNS = "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}"
_PRETTY = """\
ID:\t\t\t{{.ID}}
Name:\t\t\t{{.Name}}
{{- if .Labels }}
Labels:
{{- range $k, $v := .Labels }}
 - {{ $k }}{{if $v }}={{ $v }}{{ end }}
{{- end }}{{ end }}
Created at:            \t{{.CreatedAt}}
Updated at:            \t{{.UpdatedAt}}
Data:
{{.Data}}
"""


@command("create", "CONFIG file|-", count=(2, 2))
@repeated("-l", "--label", type=Parsed("list", label_value), text="Config labels")
@click.option("--template-driver", default="", help="Template driver")
def create(
    session: Session, args: list[str], *, label: Sequence[str], template_driver: str
) -> None:
    """Create a config from a file or STDIN."""
    name, file = args
    try:
        data = payload_data(file, "config")
    except InvalidArgumentError as error:
        raise InvalidArgumentError(f'error reading content from "{file}": {error}') from error
    drivers = {"Templating": template_driver}
    payloads.post(session.client, "config", name, data, labels=label, drivers=drivers)


def _pretty(config: Json) -> str:
    data = base64.b64decode(config["Spec"].get("Data") or "")
    view = {**payloads.pretty_view(config), "Data": data.decode(errors="replace")}
    return parse(_PRETTY).render(view)


ls = payloads.ls_command("config", _COLUMNS)
inspect = payloads.inspect_command("config", _pretty)
update = payloads.update_command("config")
rm = payloads.rm_command("config")
