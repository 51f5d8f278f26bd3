"""`swarmd user context`: a client certificate for a user, packed for `docker context import`."""

import io
import json
import os
import sys
from datetime import UTC, datetime, timedelta
lazy import tarfile

import click

from swarmd.cli.command import Session, command
from swarmd.cli.commands._old_api import describe_old_version, fetch_old_version
from swarmd.cli.commands.token import IS_OFF, stored
from swarmd.cli.flags.rights import ttl_flag
from swarmd.cli.format.tables import utc_now
from swarmd.client.http import Client
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.settings import API_CERTIFICATE, API_LISTEN, API_NAMES, value
lazy from swarmd.ca.api_certificates import client_certificate

#: How much of the user's name goes into the certificate's name, which adds a random suffix.
_NAME_CHARS = 57


@command("context", "NAME", count=(1, 1))
@click.option("--address", default="", help="HOST[:PORT] of the API (default: this manager's)")
@ttl_flag
def context(session: Session, args: list[str], *, address: str, ttl: int) -> None:
    """Print an archive for `docker context import`, with a new certificate of the user.

    The docker command and Docker's SDKs then have that user's rights.
    """
    if sys.stdout.isatty():
        raise InvalidArgumentError(f"the archive holds a key: write it to a file (> {args[0]}.tar)")
    client = session.client
    labels = client.get("/swarm")["Spec"].get("Labels") or {}
    if not value(labels, API_LISTEN):
        raise PreconditionError(IS_OFF)
    endpoint = {"Host": f"tcp://{_choose_address(client, labels, address)}", "SkipTLSVerify": False}
    name = f"{args[0][:_NAME_CHARS]}-{os.urandom(3).hex()}"
    now = datetime.fromtimestamp(utc_now(), UTC)
    certificate, key = client_certificate(name, now, timedelta(microseconds=ttl // 1000))
    body = {"Name": name, "User": args[0], "Certificate": certificate, "Lifetime": ttl}
    root = stored(client, body)  # This registers the certificate, and returns the swarm's root.
    files = {
        "meta.json": json.dumps(
            {"Name": args[0], "Metadata": {}, "Endpoints": {"docker": endpoint}}
        ),
        "tls/docker/cert.pem": certificate,
        "tls/docker/key.pem": key,
        # If the API has an operator's certificate, the client verifies it with its own roots.
        **({} if labels.get(API_CERTIFICATE) else {"tls/docker/ca.pem": root}),
    }
    sys.stdout.buffer.write(_pack_archive(files, now))
    click.echo(f"Certificate {name} was created. `swarmd token rm {name}` revokes it.", err=True)
    if version := fetch_old_version(client):
        click.echo(describe_old_version(version), err=True)


def _choose_address(client: Client, labels: dict[str, str], given: str) -> str:
    listen_ip, port = value(labels, API_LISTEN)
    given = given.removeprefix("tcp://").removeprefix("https://").rstrip("/")
    if given.count(":") == 1 or "]:" in given:
        return given
    names = [name for name in value(labels, API_NAMES) or () if "*" not in name]
    specific_ip = "" if listen_ip in ("0.0.0.0", "::") else listen_ip  # noqa: S104 - nothing is bound
    host = (
        given.strip("[]") or next(iter(names), specific_ip) or client.fetch_swarm_info()["NodeAddr"]
    )
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _pack_archive(files: dict[str, str], now: datetime) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, text in files.items():
            entry = tarfile.TarInfo(name)
            data = text.encode()
            entry.size = len(data)
            entry.mode = 0o600
            entry.mtime = int(now.timestamp())
            archive.addfile(entry, io.BytesIO(data))
    return packed.getvalue()
