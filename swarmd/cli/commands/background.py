"""Internal commands: they start the processes that the daemon and the console need beside them."""

from pathlib import Path

import click

from swarmd.cli.command import Session, command


@command("relay")
@click.option(
    "--end", is_flag=True, help="Stop the running relay once its clients have disconnected"
)
def relay(session: Session, args: list[str], *, end: bool) -> None:
    """Relay IPv6 clients to published ports, in the background."""
    del session, args
    from swarmd.ingress.ipv6_relay import main as process  # noqa: PLC0415 - imports asyncio

    if end:
        process.end()
    else:
        process.start()


@command("resolver", "FILE", count=(1, 1))
@click.option("--after-crash", is_flag=True, help="A daemon that runs already is the next one")
def resolver(session: Session, args: list[str], *, after_crash: bool = False) -> None:
    """Resolve the swarm's names in the background, until the daemon is back."""
    del session
    from swarmd.dataplane.dns import standby  # noqa: PLC0415 - imports asyncio

    standby.start(Path(args[0]), is_after_crash=after_crash)


@command("planner")
def planner(session: Session, args: list[str]) -> None:
    """Plan a file that was uploaded to the console."""
    del session, args
    from swarmd.console import planner as process  # noqa: PLC0415 - imports yaml

    process.main()


@command("follower", "SOCKET", count=(1, 1))
def follower(session: Session, args: list[str]) -> None:
    """Look up or deploy a commit of a git branch for the leader."""
    del session
    from swarmd.deploy import follower as process  # noqa: PLC0415 - needs Linux

    process.main(Path(args[0]))


@command("dns-provider")
def dns_provider(session: Session, args: list[str]) -> None:
    """Make one call to a DNS provider for the leader."""
    del session, args
    from swarmd.routes import dns_provider as process  # noqa: PLC0415 - imports lexicon

    process.main()


@command("sender")
def sender(session: Session, args: list[str]) -> None:
    """Send one notification for the leader."""
    del session, args
    from swarmd.health.notify import sender as process  # noqa: PLC0415 - imports Apprise

    process.main()
