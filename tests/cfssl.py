"""An external CA for tests: a small HTTPS server that answers as cfssl does.

It signs for whoever shows a certificate of the roots that it trusts.  Like cfssl it dates certificates
by itself.  `python -m tests.cfssl ADDRESS PORT FOLDER` serves what lies in a folder: `root.pem`,
`root.key` and `trusted.pem`; it writes a line to `asked` for each certificate.
"""

import http.server
import ipaddress
import json
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from swarmd.linux.clock import SystemClock

PAUSE_S = 0.2
BACK_DATE = timedelta(minutes=5)
LIFE = timedelta(days=30)


class CA:
    """Signs with a root (certificate, key), both PEM; `extensions` stand for a signing profile."""

    def __init__(self, root: tuple[str, str], *extensions: x509.ExtensionType) -> None:
        self._extensions = extensions
        self._root = x509.load_pem_x509_certificate(root[0].encode())
        key = load_pem_private_key(root[1].encode(), None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        self._key = key

    def answer(self, body: bytes) -> bytes:
        """What cfssl says to a request for a signature."""
        asked = json.loads(body)
        request = x509.load_pem_x509_csr(asked["certificate_request"].encode())
        names = [x509.NameAttribute(NameOID.COMMON_NAME, asked["subject"]["CN"])]
        for part in asked["subject"]["names"]:
            if "O" in part:
                names.insert(0, x509.NameAttribute(NameOID.ORGANIZATION_NAME, part["O"]))
            if "OU" in part:
                names.insert(1, x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, part["OU"]))
        is_ca = asked.get("profile") == "CA"
        pem = self._signed(request.public_key(), x509.Name(names), asked.get("hosts"), is_ca=is_ca)
        return json.dumps({"success": True, "result": {"certificate": pem}, "errors": []}).encode()

    def server(self, address: str) -> str:
        """PEM of a certificate and key for the server itself."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ca")])
        pem = self._signed(key.public_key(), name, [address], is_ca=False)
        return pem + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

    def _signed(self, key: Any, name: x509.Name, hosts: list[str] | None, *, is_ca: bool) -> str:
        built = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(self._root.subject)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(_now() - BACK_DATE)
            .not_valid_after(_now() + LIFE)
        )
        usual: list[x509.ExtensionType] = [
            x509.BasicConstraints(ca=is_ca, path_length=None),
            x509.SubjectKeyIdentifier.from_public_key(key),
        ]
        if hosts:
            usual.append(x509.SubjectAlternativeName([_host(host) for host in hosts]))
        if not is_ca:
            usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
            usual.append(x509.ExtendedKeyUsage(usages))
        for one in {type(one): one for one in (*usual, *self._extensions)}.values():
            built = built.add_extension(one, critical=isinstance(one, x509.BasicConstraints))
        return built.sign(self._key, SHA256()).public_bytes(Encoding.PEM).decode()


def _now() -> datetime:
    return datetime.fromtimestamp(SystemClock().wall() // 10**9, UTC)


def _host(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def server(
    ca: CA, address: str, port: int, trusted: str, folder: Path, told: Callable[[bytes], None]
) -> http.server.ThreadingHTTPServer:
    """Bound, and not served yet; `told` hears of each request."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            told(body)
            said = ca.answer(body)
            self.send_response(200)
            self.send_header("Content-Length", str(len(said)))
            self.end_headers()
            half = len(said) // 2
            self.wfile.write(said[:half])
            time.sleep(PAUSE_S)  # as a long answer comes, in several packets
            self.wfile.write(said[half:])

        def log_message(self, *_args: object) -> None:
            """Nobody reads it."""

    own = folder / "server.pem"
    own.write_text(ca.server(address))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(own)
    context.load_verify_locations(cadata=trusted)
    context.verify_mode = ssl.CERT_REQUIRED
    made = http.server.ThreadingHTTPServer((address, port), Handler)
    made.block_on_close = False
    # The handshake is the request's thread's: a client that hangs keeps nobody else waiting.
    made.socket = context.wrap_socket(made.socket, server_side=True, do_handshake_on_connect=False)
    return made


@contextmanager
def serving(root: tuple[str, str], trusted: str, folder: Path) -> Iterator[tuple[str, list[bytes]]]:
    """The URL of a CA on this machine, and what it was asked."""
    asked: list[bytes] = []
    made = server(CA(root), "127.0.0.1", 0, trusted, folder, asked.append)
    thread = threading.Thread(target=made.serve_forever, daemon=True)
    thread.start()
    try:
        yield f"https://127.0.0.1:{made.server_port}/api/v1/cfssl/sign", asked
    finally:
        made.shutdown()
        made.server_close()


def main(address: str, port: str, folder: str) -> None:
    """Serve until killed."""
    place = Path(folder)
    root = ((place / "root.pem").read_text(), (place / "root.key").read_text())

    def told(body: bytes) -> None:
        with (place / "asked").open("ab") as asked:
            asked.write(body + b"\n")

    trusted = (place / "trusted.pem").read_text()
    server(CA(root), address, int(port), trusted, place, told).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
