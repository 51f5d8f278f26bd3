"""Each TLS client accepts a root of plain `openssl req -x509` that the host trusts, and no other."""

import json
import re
import socket
import ssl
import subprocess
import sys

import pytest

from swarmd.lib.trust import make_context
from tests.house.tree import files, name_of
from tests.real.receivers import webhook
from tools.lab.shell import sh

pytestmark = pytest.mark.slow

WITH_REQUESTS = """
import sys, requests
from swarmd.lib.trust import relax_libraries
relax_libraries()
requests.post(sys.argv[1], json={"text": "x"}, verify=sys.argv[2]).raise_for_status()
"""


@pytest.fixture
def site(tmp_path):
    """The URL of a server, with its root in `root.crt` and an unrelated one in `other.crt`."""
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    for name, more in (
        ("root", ()),
        ("other", ()),
        ("site", ("-CA", f"{tmp_path}/root.crt", "-CAkey", f"{tmp_path}/root.key")),
    ):
        written = ("-keyout", f"{tmp_path}/{name}.key", "-out", f"{tmp_path}/{name}.crt")
        address = ("-addext", "subjectAltName=IP:127.0.0.1")
        sh("openssl", "req", "-x509", *key, "-subj", f"/CN={name}", *address, *more, *written)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(tmp_path / "site.crt", tmp_path / "site.key")
    with webhook(tls=tls) as inbox:
        yield inbox.address


def test_our_own_clients(site, tmp_path, monkeypatch):
    def fetch(context):
        port = int(site.rpartition(":")[2])
        with (
            socket.create_connection(("127.0.0.1", port)) as plain,
            context.wrap_socket(plain, server_hostname="127.0.0.1") as secured,
        ):
            return secured.getpeercert()

    with pytest.raises(ssl.SSLCertVerificationError):
        fetch(make_context())
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "root.crt"))
    assert fetch(make_context())["subject"] == ((("commonName", "site"),),)


@pytest.mark.parametrize(("root", "is_trusted"), [("root", True), ("other", False)])
def test_the_clients_of_libraries(site, tmp_path, root, is_trusted):
    argv = [sys.executable, "-c", WITH_REQUESTS, site, f"{tmp_path}/{root}.crt"]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert (result.returncode == 0) == is_trusted, result.stderr
    assert is_trusted or "certificate verify failed" in result.stderr


@pytest.mark.parametrize("scheme", ["https", "jsons"], ids=["webhook", "apprise"])
@pytest.mark.parametrize(("root", "is_trusted"), [("root", True), ("other", False)])
def test_notifications(site, tmp_path, monkeypatch, scheme, root, is_trusted):
    monkeypatch.setenv("SSL_CERT_FILE", f"{tmp_path}/{root}.crt")
    order = [site.replace("https", scheme), {"title": "web", "body": "is down", "kind": "failure"}]
    argv = [sys.executable, "-m", "swarmd", "sender"]
    result = subprocess.run(
        argv, input=json.dumps(order).encode(), capture_output=True, check=False
    )
    assert (result.returncode == 0) == is_trusted, result


def test_no_client_has_settings_of_its_own():
    for file in files():
        source = file.read_text()
        if name_of(file).startswith("swarmd.") and name_of(file) != "swarmd.lib.trust":
            assert not re.search(r"create_default_context\((?!ssl.Purpose.CLIENT)", source), file
            assert "import requests" not in source or "relax_libraries()" in source, file
