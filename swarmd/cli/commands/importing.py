"""`swarmd import`: writes a stack file from another orchestrator's definitions; needs no daemon."""

import contextlib
import os
import shlex
import shutil
from pathlib import Path

import click

from swarmd.cli.command import Session, command, switch
from swarmd.client.files import STDIN, yaml_text
from swarmd.client.http import ApiError, Client, Json, filters
from swarmd.defaults import API_HOST, ENGINE_HOST
from swarmd.errors import InvalidArgumentError, PreconditionError, UnavailableError
from swarmd.lib.printable import one_line
from swarmd.model.labels import TASK_ID_LABEL
lazy from swarmd.client.docker_swarm import read_objects
lazy from swarmd.importing.output import stack_file, summary
lazy from swarmd.importing.sources import import_files
lazy from swarmd.importing.stack import Stack
lazy from swarmd.importing.swarm import Lists, import_swarm

_TIMEOUT_S = 60.0
_SUFFIXES = (".yml", ".yaml", ".json")


@command("import", "[FILE|DIRECTORY...]", count=(0, None))
@click.option(
    "-o",
    "--output",
    default="stack.yml",
    help='File to write (default stack.yml), or "-" for stdout',
)
@switch("--swarm", text="Read the running Docker swarm instead of files")
@click.option(
    "--engine", help=f"With --swarm: a manager's engine (default DOCKER_HOST, or {ENGINE_HOST})"
)
@click.option(
    "--stack", help="With --swarm: import only this stack, or this service outside stacks"
)
@switch("--network-checks", text="Make HTTP and TCP checks with curl, wget or nc, not probes")
def import_(  # noqa: PLR0913 - one for each flag
    session: Session,
    args: list[str],
    *,
    output: str,
    swarm: bool,
    engine: str | None,
    stack: str | None,
    network_checks: bool,
) -> None:
    """Write a stack file from a Docker swarm, or from Kubernetes or Marathon files.

    The file ends with a report on each field.  Nothing is deployed.
    """
    has_one_source = swarm != bool(args)
    has_swarm_flags = engine or stack
    if not has_one_source or (has_swarm_flags and not swarm):
        raise InvalidArgumentError(
            "name either Kubernetes or Marathon files, or --swarm; --engine and --stack need --swarm"
        )
    imported = Stack(
        f"{Path(output).stem}.files",
        has_network_checks=network_checks,
        has_folder=output != STDIN,
        directory=str(Path(output).parent),
    )
    if swarm:
        import_swarm(imported, _read_swarm(engine or _default_engine(session.host)), stack or "")
    else:
        import_files(
            imported, [(name, yaml_text(name)) for given in args for name in _list_files(given)]
        )
        imported.steps += [
            f"Name the subdirectory {folder} too if you want its files imported."
            for folder in _list_skipped_folders(args)
        ]
    content = stack_file(imported)
    if output == STDIN:
        if imported.files:
            raise InvalidArgumentError("secrets and binary data need files: use --output FILE")
        click.echo(content, nl=False)
        return
    _write(Path(output), content, imported)
    lines = [f"Wrote {output}. Services: {len(imported.services)}. Fields: {summary(imported)}."]
    if imported.files:
        lines.append(
            f"{imported.folder}/ beside it may hold secrets: keep it out of version control."
        )
    lines += ["", "Read the report at the end of the file. Then:"]
    deploy = f"swarmd stack deploy -c {shlex.quote(output)} {stack or 'STACK'}"
    lines += [f"  {step}" for step in (*dict.fromkeys(imported.steps), deploy)]
    # Users paste the steps into a shell, where a line break from the input would start a command.
    click.echo("\n".join(map(one_line, lines)))


def _list_files(name: str) -> list[str]:
    if not Path(name).is_dir():
        return [name]
    return sorted(str(file) for file in Path(name).iterdir() if file.suffix.lower() in _SUFFIXES)


def _list_skipped_folders(names: list[str]) -> list[Path]:
    """Return the subdirectories whose files are not read.  They may be for other environments.

    kubectl skips them too.
    """
    given_folders = {Path(name) for name in names if Path(name).is_dir()}
    files = (file for folder in given_folders for file in folder.glob("[!.]*/*"))
    return sorted(
        {file.parent for file in files if file.suffix.lower() in _SUFFIXES} - given_folders
    )


def _default_engine(own_host: str) -> str:
    """Return and print the engine to read: that of DOCKER_HOST, unless that is unset or swarmd."""
    host = os.environ.get("DOCKER_HOST", "")
    has_tls = host.startswith("tcp://") and os.environ.get("DOCKER_TLS_VERIFY")
    if has_tls or (host and not host.startswith(("unix://", "tcp://"))):
        raise InvalidArgumentError(
            f"cannot use DOCKER_HOST={host}: import connects only to unix://, or to tcp:// without "
            "TLS. Run this on a manager with DOCKER_HOST unset, or name an engine with --engine"
        )
    if not host:
        host = ENGINE_HOST
        why = ""
    elif host in (own_host, API_HOST) or _is_swarmd(host):  # swarmd may not run yet
        host = ENGINE_HOST
        why = ", because DOCKER_HOST names swarmd"
    else:
        why = ", which DOCKER_HOST names"
    click.echo(one_line(f"Reading the swarm from the engine at {host}{why}."), err=True)
    return host


def _is_swarmd(host: str) -> bool:
    try:
        return Client(host, _TIMEOUT_S).is_swarmd()
    except ApiError, UnavailableError, ValueError:
        return False  # reading the swarm reports the cause


def _read_swarm(host: str) -> Lists:
    try:
        engine = Client(host, _TIMEOUT_S)
        return read_objects(engine) | {"containers": _read_containers(engine)}
    except (ApiError, UnavailableError, ValueError, RecursionError) as error:
        cause = str(error).replace("swarmd daemon", "Docker daemon")
        raise PreconditionError(
            f"cannot read a swarm at {host}: run this on one of its managers, or name a manager's "
            f"engine with --engine\n{cause}"
        ) from error


def _read_containers(engine: Client) -> list[Json]:
    try:
        return engine.list("/containers/json", {"all": "1", **filters({"label": [TASK_ID_LABEL]})})
    except ApiError:
        # A socket proxy may forbid listing containers.  The printed advice then warns of anonymous
        # volumes.
        return []


def _write(file: Path, content: str, stack: Stack) -> None:
    """Write all files or none, and overwrite nothing."""
    folder = file.parent / stack.folder
    targets = (file, folder) if stack.files else (file,)
    for target in targets:
        if target.exists():
            raise PreconditionError(f"{target} exists: remove it, or choose another --output")
    with contextlib.ExitStack() as undo:
        file.touch(0o600, exist_ok=False)  # variables often hold passwords
        undo.callback(file.unlink)
        file.write_text(content, encoding="utf-8")
        if stack.files:
            folder.mkdir(0o700)
            undo.callback(shutil.rmtree, folder)
        for name, data in stack.files.items():
            (folder / name).touch(0o600)
            (folder / name).write_bytes(data)
        undo.pop_all()
