"""Helpers of commands, as version 0.2.0 had them."""

import contextlib
import io
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from swarmd import compose
from swarmd.cli.commands.service import manage
from swarmd.cli.commands.service.logs import Style
from swarmd.cli.commands.stack import wait
from swarmd.cli.commands.stack.messages import PRINTED
from swarmd.cli.flags import parse
from swarmd.cli.flags.settings import setting_labels
from swarmd.cli.format import tables
from swarmd.cli.format.tasks import Names, print_tasks
from swarmd.client import files
from swarmd.client.digests import Digests
from swarmd.client.http import Client, Json
from swarmd.deploy import revision
from swarmd.deploy.remove import remove_all
from swarmd.model.names import familiar_image
from swarmd.wire.errors import NOT_LOST_ADVICE

NOT_LOST = str(NOT_LOST_ADVICE)


def since(text: str) -> str:
    """Convert a Unix time, an RFC 3339 time or an age such as "42m" to a Unix time for the API."""
    return parse.moment("since", text)


def pinned(client: Client, spec: Json, headers: dict[str, str]) -> tuple[Json, str]:
    """Return the tagged spec with its image's digest and platforms, and a warning or ""."""
    return Digests(client).pinned(spec, headers)


def settings(flags: Mapping[str, Any]) -> dict[str, str]:
    """Return the labels for the flags of a service and of the swarm that Docker lacks."""
    return setting_labels("swarm", flags) | setting_labels("service", flags)


def remove_services(client: Client, found: Sequence[Json]) -> int:
    """Remove the services in order of name, and return the number of failures."""
    return remove_all(client, "service", found, PRINTED)


def dotenv(folder: Path) -> dict[str, str]:
    """Read the variables of the `.env` in a folder, if there is one."""
    file = folder / ".env"
    if not file.is_file():
        return {}
    return compose.parse_env_file(files.text(str(file)), os.environ, name=str(file))


def task_list(
    tasks: Sequence[Json],
    names: Names,
    now: float,
    *,
    format_: str,
    is_quiet: bool,
    is_truncating: bool,
) -> str:
    """Return the table that `print_tasks` prints, without its footnotes."""
    table = io.StringIO()
    with contextlib.redirect_stdout(table), contextlib.redirect_stderr(io.StringIO()):
        print_tasks(
            tasks, names, now, format_=format_, is_quiet=is_quiet, is_truncating=is_truncating
        )
    return table.getvalue()


def image_name(image: str, *, keeps_digest: bool = False) -> str:
    """Return the image's short name.  A digest after a tag is dropped, unless `keeps_digest`."""
    return familiar_image(image) if keeps_digest else tables.image_name(image)


def post_update(
    client: Client,
    service: Json,
    spec: Json,
    query: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
    warning: str = "",
) -> object:
    """Write a service's new spec; the daemon's warnings and `warning` go to standard error."""
    answer = manage.post_update(client, service, spec, query, headers)
    manage.show_warnings(answer, warning)
    return answer


def init_style(
    self: Style, *, has_timestamps: bool, has_details: bool, has_task_ids: bool, is_truncating: bool
) -> None:
    """Show names rather than ids."""
    Style.__init__(
        self,
        has_timestamps=has_timestamps,
        has_details=has_details,
        has_task_ids=has_task_ids,
        is_truncating=is_truncating,
        is_resolving=True,
    )


def announce(stack: str, answer: object) -> list[str]:
    """Print the revision that a request made, and return the ids of its changed services."""
    return list(revision.announce(stack, answer, PRINTED).service_ids)


def apply_plan(client: Client, stack: str, plan_id: str) -> list[str]:
    """Apply a saved plan, and return the ids of the services that it created or changed."""
    return list(revision.apply_plan(client, stack, plan_id, PRINTED).service_ids)


def wait_for(client: Client, service_ids: Sequence[str], *, is_quiet: bool) -> None:
    """Wait until the services have converged.  Raises SeveralError for those that fail."""
    wait._wait_for_each(client, service_ids, is_quiet=is_quiet)
