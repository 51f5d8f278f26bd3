"""The real sender, with a webhook and a mail server on the loopback."""

import socket
import ssl
import subprocess
import sys

import pytest
from apprise import Apprise

from swarmd.errors import PartlyDeliveredError, UnavailableError
from swarmd.health.notify.sender import _loses_password
from swarmd.health.notify.sending import AppriseNotifier
from swarmd.ports.notifier import Message
from tests.real.receivers import mail_server, webhook
from tools.lab.shell import sh

# A plugin of Apprise imports `imghdr`.
pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:'imghdr':DeprecationWarning")]

TEXT = Message(title="wéb is down", body="<b>bold</b> *star*\nNext: look", kind="failure")
send = AppriseNotifier().send
check = AppriseNotifier().check


async def test_a_plain_url_is_posted_to_as_it_was_written() -> None:
    target = "/a%2Fb//c/?sig=x%2By&flag&format=json"
    with webhook() as inbox:
        await send(inbox.address.upper() + target, TEXT)
    assert [one[:3] for one in inbox.letters] == [(TEXT.title, TEXT.body, target)]


@pytest.mark.parametrize(
    ("scheme", "status", "said"),
    [("http", 500, "status 500"), ("http", 302, "that it redirects to"), ("json", 302, "302")],
)
async def test_only_a_success_counts_as_sent(scheme: str, status: int, said: str) -> None:
    with webhook() as inbox, pytest.raises(UnavailableError, match=said):
        await send(f"{inbox.address.replace('http', scheme)}/{status}", TEXT)


async def test_https_trusts_what_the_host_trusts(tmp_path, monkeypatch) -> None:
    certificate = tmp_path / "ca.crt"
    key = tmp_path / "key"
    sh(
        *("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=hook"),
        *("-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(certificate)),
    )
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    with webhook(tls=tls) as inbox:
        with pytest.raises(UnavailableError, match="certificate verify failed"):
            await send(inbox.address, TEXT)
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        await send(inbox.address.replace("https", "jsons"), TEXT)
        sh("openssl", "rehash", str(tmp_path))
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "absent"))
        monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
        await send(inbox.address, TEXT)
    assert inbox.titles() == [TEXT.title] * 2


async def test_markup_stays_text_in_mail_and_chat() -> None:
    with mail_server() as mail, webhook() as chat:
        await send(mail.address, TEXT)
        await send(f"{chat.address.replace('http', 'mmost')}/{'a' * 26}", TEXT)
    (letter,) = mail.letters
    assert letter.title == TEXT.title
    assert letter.body.startswith("<b>bold</b> *star*")
    assert r"\<b\>bold\</b\> \*star\*" in chat.letters[0].body


async def test_a_refused_recipient_is_told_apart_from_a_message_that_nobody_got() -> None:
    with mail_server() as inbox:
        with pytest.raises(PartlyDeliveredError, match="550"):
            await send(f"{inbox.address},nobody@shop.test", TEXT)
        with pytest.raises(UnavailableError, match="550") as failure:
            await send(inbox.address.replace("ops@", "nobody@"), TEXT)
    assert failure.type is UnavailableError
    assert [one.to for one in inbox.letters] == ["ops@shop.test"]


@pytest.mark.parametrize("scheme", ["http", "json"])
async def test_a_failure_names_its_cause_and_no_part_of_the_address(scheme: str) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(UnavailableError, match="Connection refused") as failure:
            await send(f"{scheme}://me:hunter2@127.0.0.1:{closed.getsockname()[1]}/hunter3", TEXT)
    assert "hunter" not in str(failure.value)


@pytest.mark.parametrize(
    ("address", "said"),
    [
        ("gopher://hunter2", "Apprise's forms"),
        ("ntfys://hunter2.test", "topic"),
        ("mailto://me:a/hunter2@127.0.0.1?smtp=127.0.0.1&from=a@x.test&to=b@x.test", "/ as %2F"),
        ("https://hunter2:port/", "no valid host"),
    ],
)
async def test_an_address_that_cannot_work_is_refused(address: str, said: str) -> None:
    with pytest.raises(UnavailableError, match=said) as failure:
        await check(address)
    assert "hunter2" not in str(failure.value)


@pytest.mark.parametrize(
    "form", ["mailto://me:{}@x.test?smtp=x.test&from=a@x.test", "ntfys://me:{}@x.test/ops"]
)
@pytest.mark.parametrize("mark", "/#?@:")
def test_a_reserved_character_of_a_password_must_be_encoded(form: str, mark: str) -> None:
    raw = form.format(f"a{mark}b")
    encoded = form.format(f"a%{ord(mark):X}b")
    assert _loses_password(Apprise.instantiate(raw), raw)
    assert not _loses_password(Apprise.instantiate(encoded), encoded)
    assert Apprise.instantiate(encoded).password == f"a{mark}b"


@pytest.mark.parametrize(
    "address",
    [
        "mailto://x.test:25?from=a@x.test&to=b@x.test",
        "mailto://me:secret@x.test:25/b@x.test",
        "json://[::1]:80/@ops",
        "matrixs://me:secret@x.test/@ann:x.test",
        "rocket://me:hook/token@x.test/#ops",
        "tgram://123456789:abcdefg_hijklmnop/@ops",
    ],
)
def test_other_colons_and_at_signs_are_no_cut_password(address: str) -> None:
    assert not _loses_password(Apprise.instantiate(address), address)


def test_the_daemon_does_not_load_apprise() -> None:
    script = "import sys, swarmd.daemon.main; sys.exit('apprise' in sys.modules)"
    subprocess.run([sys.executable, "-c", script], check=True)
