"""What a probe makes of a server's answer, on the loopback of this process."""

import asyncio
import os
import socket
import ssl
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from msgspec.structs import replace

from swarmd.linux import task_probes
from swarmd.ports.task_probes import ProbeRequest

OK = b"HTTP/1.1 200 OK\r\n\r\n"


def request(port: int, scheme: str = "http", timeout_s: float = 60) -> ProbeRequest:
    return ProbeRequest(
        container_id="f" * 64,
        pid=os.getpid(),
        address="127.0.0.1",
        port=port,
        scheme=scheme,
        path="/up",
        headers=("host: shop",),
        timeout_s=timeout_s,
    )


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch) -> None:
    kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
    monkeypatch.setattr(
        task_probes, "_open_socket_inside", lambda _: socket.socket(socket.AF_INET, kind)
    )


@pytest.mark.usefixtures("here")
@pytest.mark.parametrize(
    ("answer", "failure"),
    [
        (OK, ""),
        (b"HTTP/1.0 302 Found\r\nLocation: /elsewhere\r\n\r\n", ""),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + OK, ""),
        (OK + b"x" * 1_000_000, ""),
        (b"HTTP/1.1 503 hunter2\r\n\r\n" + OK, "status 503"),
        (b"SSH-2.0-hunter2\r\n", "the answer is not HTTP"),
        (b"", "closed without an answer"),
    ],
    ids=range(7),
)
async def test_only_the_status_of_one_request_counts(answer: bytes, failure: str) -> None:
    heads = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        assert await task_probes.NamespaceProbes().ask(request(port)) == failure
    (head,) = heads
    assert head.startswith(b"GET /up HTTP/1.1\r\nhost: shop\r\nUser-Agent")


@pytest.mark.usefixtures("here")
async def test_a_server_that_hangs_passes_only_a_tcp_probe() -> None:
    ask = task_probes.NamespaceProbes().ask
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        port = server.getsockname()[1]
        assert await ask(request(port, "tcp")) == "connection refused"
        server.listen()
        assert await ask(request(port, "tcp")) == ""
        for scheme in ("http", "https"):
            assert await ask(request(port, scheme, 0.05)) == "no answer within 0.05s"


@pytest.mark.usefixtures("here")
async def test_https_takes_any_certificate_and_names_its_host(tmp_path: Path) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=other")
    past = datetime(2020, 1, 1, tzinfo=UTC)
    expired = x509.CertificateBuilder(name, name, key.public_key(), 1, past, past)
    (pem := tmp_path / "pem").write_bytes(
        expired.sign(key, SHA256()).public_bytes(Encoding.PEM)
        + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)
    names = []
    context.sni_callback = lambda _socket, name, _context: names.append(name)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(OK)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
        port = server.sockets[0].getsockname()[1]
        assert await task_probes.NamespaceProbes().ask(request(port, "https")) == ""
        named = replace(request(port, "https"), headers=("Host: Shop.test:8443",))
        assert await task_probes.NamespaceProbes().ask(named) == ""
    assert names == ["shop", "shop.test"]


async def test_a_process_that_is_not_the_containers_is_not_probed() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, pytest.raises(ProcessLookupError):
        await task_probes.NamespaceProbes().ask(request(server.getsockname()[1]))
