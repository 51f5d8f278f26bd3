"""A registry on a lab's hosts that wants a password: Debian's docker-registry, one store for all.

Engines trust a registry at 127.0.0.0/8 without TLS, so each host has a server of its own there, and
what is pushed on one host can be pulled on each.  A registry that has to outlive the hosts runs on the host
outside, with TLS.
"""

import contextlib
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.real.swarm import RealSwarm
from tools.lab.shell import sh

USER = "alice"
PASSWORD = "secret"
#: as `htpasswd -B` writes it
_HTPASSWD = f"{USER}:$2b$05$skZ5FujheTL96Kma4ueYt.uBaNAHUFR7tIMR/N8yfYJPqBBr8Pp8m\n"
ADDRESS = "127.0.0.1:5000"


@contextlib.contextmanager
def registry(swarm: RealSwarm, folder: Path) -> Iterator[str]:
    """Its address, the same on every host; what it writes is in `folder`."""
    with _serving(swarm, swarm.numbers, folder, ADDRESS):
        yield ADDRESS


@contextlib.contextmanager
def outside_registry(swarm: RealSwarm, folder: Path) -> Iterator[str]:
    """Its address on the host outside.  All engines trust its certificate, `folder/ca.crt`."""
    outside = swarm.numbers[-1] + 1
    address = f"{swarm.ip(outside)}:5000"
    certificate = folder / "ca.crt"
    key = folder / "key.pem"
    sh(
        *("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=registry"),
        *("-addext", f"subjectAltName=IP:{swarm.ip(outside)}"),
        *("-keyout", str(key), "-out", str(certificate)),
    )
    with contextlib.ExitStack() as stack:
        for number in swarm.numbers:
            host = swarm.host(number)
            trusted = f"etc/docker/certs.d/{address}"
            swarm.lab.run(host, ["install", "-D", str(certificate), f"/{trusted}/ca.crt"])
            # From outside, because the host may be off by then.
            stack.callback(shutil.rmtree, swarm.lab.host_folder(host) / trusted)
        tls = f", tls: {{certificate: {certificate}, key: {key}}}"
        with _serving(swarm, [outside], folder, address, tls):
            yield address


@contextlib.contextmanager
def _serving(
    swarm: RealSwarm, numbers: Sequence[int], folder: Path, address: str, tls: str = ""
) -> Iterator[None]:
    (folder / "htpasswd").write_text(_HTPASSWD)
    settings = folder / "registry.yml"
    settings.write_text(
        f"""
version: 0.1
log: {{level: error}}
storage: {{filesystem: {{rootdirectory: {folder / "store"}}}}}
http: {{addr: "{address}", secret: shared{tls}}}
auth: {{htpasswd: {{realm: lab, path: {folder / "htpasswd"}}}}}
"""
    )
    argv = ["docker-registry", "serve", str(settings)]
    with contextlib.ExitStack() as servers, (folder / "registry.log").open("w") as output:
        for number in numbers:
            server = swarm.lab.popen(swarm.host(number), argv, output=output.fileno())
            servers.callback(server.wait)
            servers.callback(server.terminate)
        for number in numbers:
            # curl waits for a server that is about to listen; the answer is a refusal.
            wait = ["curl", "-s", "--noproxy", "*", "--retry-connrefused", "--retry", "9"]
            swarm.lab.run(swarm.host(number), [*wait, f"http://{address}/v2/"])
        yield
