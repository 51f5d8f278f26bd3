"""Internal commands: they start the processes that the daemon and the console need beside them."""

from pathlib import Path

import click

from swarmd.cli.command import Session, command
lazy from swarmd.console import planner as planner_process
lazy from swarmd.dataplane.dns import standby
lazy from swarmd.deploy import follower as follower_process
lazy from swarmd.health.notify import sender as sender_process
lazy from swarmd.ingress.ipv6_relay import main as ipv6_relay
lazy from swarmd.routes import dns_provider as dns_provider_process


@command("relay")
@click.option(
    "--end", is_flag=True, help="Stop the running relay once its clients have disconnected"
)
def relay(session: Session, args: list[str], *, end: bool) -> None:
    """Relay IPv6 clients to published ports, in the background."""
    del session, args
    if end:
        ipv6_relay.end()
    else:
        ipv6_relay.start()


@command("resolver", "FILE", count=(1, 1))
@click.option("--after-crash", is_flag=True, help="A daemon that runs already is the next one")
def resolver(session: Session, args: list[str], *, after_crash: bool = False) -> None:
    """Resolve the swarm's names in the background, until the daemon is back."""
    del session
    standby.start(Path(args[0]), is_after_crash=after_crash)


@command("planner")
def planner(session: Session, args: list[str]) -> None:
    """Plan a file that was uploaded to the console."""
    del session, args
    planner_process.main()


@command("follower", "SOCKET", count=(1, 1))
def follower(session: Session, args: list[str]) -> None:
    """Look up or deploy a commit of a git branch for the leader."""
    del session
    follower_process.main(Path(args[0]))


@command("dns-provider")
def dns_provider(session: Session, args: list[str]) -> None:
    """Make one call to a DNS provider for the leader."""
    del session, args
    dns_provider_process.main()


@command("sender")
def sender(session: Session, args: list[str]) -> None:
    """Send one notification for the leader."""
    del session, args
    sender_process.main()
