"""`swarmd package`: builds the files from which hosts install swarmd."""

from functools import partial
from pathlib import Path

import click

from swarmd.cli.command import Session, command
from swarmd.packager.sources import ARCHITECTURES, get_machine_architecture
lazy from swarmd.packager import build


@command("package")
@click.option(
    "--architecture",
    type=click.Choice(ARCHITECTURES),
    multiple=True,
    default=lambda: [get_machine_architecture()],
    help="The hosts' architecture (amd64 or arm64); may be repeated (default: this machine's)",
)
@click.option(
    "-o",
    "--output",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    default=".",
    help="Where the files go (default: the current folder)",
)
def package(
    session: Session, args: list[str], *, architecture: tuple[str, ...], output: Path
) -> None:
    """Build this version of swarmd as a .deb, and as an archive for /usr/local.

    Both hold Python, the libraries and restic, which are downloaded to ~/.cache/swarmd.
    `node add` and `node upgrade` build the .deb by themselves.
    """
    del session, args
    for name in dict.fromkeys(architecture):
        for file in build.write_packages(output, name, partial(click.echo, err=True)):
            click.echo(file)
