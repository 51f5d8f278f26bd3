"""`swarmd console`: check the flags, then run the web console in the foreground."""

import ipaddress

import click

from swarmd.cli.command import Parsed, Session, command, switch
from swarmd.client.http import local_host
from swarmd.errors import InvalidArgumentError, PreconditionError
lazy from swarmd.cli.commands import console_run


def _parse_address(text: str) -> tuple[str, int]:
    host, colon, port = text.rpartition(":")
    if not (colon and port.isdecimal() and int(port) < 65536):
        raise InvalidArgumentError("expected IP:PORT, such as 127.0.0.1:9000 or :9443")
    try:
        # An empty host means all interfaces: the address with the number 0 is 0.0.0.0.
        return str(ipaddress.ip_address(host.strip("[]") or 0)), int(port)
    except ValueError:
        raise InvalidArgumentError(f"{host} is not an IP address") from None


@command("console")
@click.option(
    "--listen",
    type=Parsed("address", _parse_address),
    default="127.0.0.1:0",
    help="IP:PORT to listen on (default: a free port of 127.0.0.1)",
)
@click.option(
    "--tls-cert", default="", help="Serve the swarm's users over TLS with this certificate"
)
@click.option("--tls-key", default="", help="The certificate's private key")
@click.option("--catalogue", default="", help="Offer the apps of this folder or git repository")
@switch("--no-browser", text="Only print the login link")
def console(
    session: Session,
    _args: list[str],
    *,
    listen: tuple[str, int],
    tls_cert: str,
    tls_key: str,
    no_browser: bool,
    catalogue: str = "",
) -> None:
    """Show the swarm in a web browser.

    It prints a link that logs you in once.  With a certificate it can listen on the network, and
    the users of `swarmd user` log in with their passwords.
    """
    if bool(tls_cert) != bool(tls_key):
        raise InvalidArgumentError("give both --tls-cert and --tls-key")
    if not tls_cert and listen[0] not in ("127.0.0.1", "::1"):
        raise InvalidArgumentError(
            "without TLS the console listens only on 127.0.0.1 or [::1]: add --tls-cert and "
            "--tls-key, or forward the port with ssh -L"
        )
    if not session.client.is_swarmd():
        raise PreconditionError(f"{session.host} is not swarmd's socket: name that with --host")
    session.client.check_version()
    if tls_cert:
        console_run.for_users(local_host(session.host), listen, tls_cert, tls_key, catalogue)
    else:
        console_run.for_owner(
            local_host(session.host), listen, opens_browser=not no_browser, catalogue=catalogue
        )
