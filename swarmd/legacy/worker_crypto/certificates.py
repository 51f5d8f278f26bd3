"""A node's own certificate: the request for it, its fields, and which root has signed it.

Nothing here admits a peer: TLS verifies those.  A root rotation compares these results with the
managers' byte for byte, so only the kinds of certificate that the built-in CA makes are read.
"""

import contextlib
import functools
import re
import ssl
from collections.abc import Iterator
from ctypes import byref, c_char_p, c_size_t, c_void_p, string_at
from datetime import datetime

from swarmd.legacy.worker_crypto.libcrypto import NeedsFallbackError, call, capture, owned
from swarmd.model.spec import SECOND
from swarmd.ports import SINCE, CertificateFacts, Timestamp

_PEM_BLOCK = re.compile(f"{ssl.PEM_HEADER}[^-]+{ssl.PEM_FOOTER}")
#: How the DER of a public key begins if it is an uncompressed point on the named curve P-256.
_P256_PREFIX = bytes.fromhex("3059301306072a8648ce3d020106082a8648ce3d03010703420004")
_NID_COMMON_NAME = 13
_NID_ORGANIZATION = 17
_NID_ORGANIZATIONAL_UNIT = 18
_ASN1_STRFLGS_UTF8_CONVERT = 0x10
_ASN1_DTFLGS_ISO8601 = 1


def new_request() -> tuple[str, str]:
    """As `Crypto.new_request`."""
    with (
        owned("EVP_PKEY", call("EVP_PKEY_Q_keygen", None, None, b"EC", b"P-256")) as key,
        owned("X509_REQ", call("X509_REQ_new")) as request,
    ):
        call("X509_REQ_set_pubkey", request, key)
        call("X509_REQ_sign", request, key, call("EVP_sha256"))
        no_encryption = (None, None, 0, None, None)
        key_pem = capture("PEM_write_bio_PKCS8PrivateKey", key, *no_encryption)
        return capture("PEM_write_bio_X509_REQ", request).decode(), key_pem.decode()


def facts(certificate: str) -> CertificateFacts:
    """As `Crypto.facts`."""
    with _parse(_split_pem(certificate)[0]) as parsed:
        return _read_facts(parsed)


# The agent describes its node for each container that it creates.
@functools.lru_cache(maxsize=8)
def issuer(certificate: str, trusted: str) -> CertificateFacts | None:
    """As `Crypto.issuer`."""
    with _parse(_split_pem(certificate)[0]) as signed:
        name = _encode_name(call("X509_get_issuer_name", signed))
        for block in _split_pem(trusted):
            with _parse(block) as root:
                root_facts = _read_facts(root)
                key = call("X509_get0_pubkey", root)
                is_named = _encode_name(call("X509_get_subject_name", root)) == name
                if is_named and call("X509_verify", signed, key, minimum=0):
                    return root_facts
    return None


def _split_pem(text: str) -> list[str]:
    if not (blocks := _PEM_BLOCK.findall(text)):
        raise NeedsFallbackError("a text holds no certificate")
    return blocks


@contextlib.contextmanager
def _parse(block: str) -> Iterator[int]:
    """The certificate's X509 object.  A malformed field raises NeedsFallbackError when it is read."""
    try:
        der = ssl.PEM_cert_to_DER_cert(block)
        if SINCE.encode() in der:
            raise NeedsFallbackError("a certificate is from an external CA")
        with owned("X509", call("d2i_X509", None, byref(c_char_p(der)), len(der))) as parsed:
            if capture("i2d_X509_bio", parsed) != der:
                raise NeedsFallbackError("a certificate has trailing bytes, or is not in DER")
            yield parsed
    except ValueError as error:
        raise NeedsFallbackError(f"a certificate is malformed: {error}") from error


def _read_facts(parsed: int) -> CertificateFacts:
    public_key = capture("i2d_PUBKEY_bio", call("X509_get0_pubkey", parsed))
    if not public_key.startswith(_P256_PREFIX):
        raise NeedsFallbackError("a certificate's key is not of the built-in CA's kind")
    subject = call("X509_get_subject_name", parsed)
    issuer_name = _encode_name(call("X509_get_issuer_name", parsed))
    is_root = _encode_name(subject) == issuer_name
    serial = capture("i2a_ASN1_INTEGER", call("X509_get0_serialNumber", parsed))
    return CertificateFacts(
        node_id="" if is_root else _read_field(subject, _NID_COMMON_NAME),
        organizational_unit=_read_field(subject, _NID_ORGANIZATIONAL_UNIT),
        cluster_id=_read_field(subject, _NID_ORGANIZATION),
        serial=format(int(serial, 16), "x"),
        not_before=_read_time(call("X509_get0_notBefore", parsed)),
        not_after=_read_time(call("X509_get0_notAfter", parsed)),
        issuer_subject=issuer_name,
        issuer_public_key=public_key if is_root else b"",
    )


def _encode_name(name: int) -> bytes:
    start = c_void_p()
    size = c_size_t()
    call("X509_NAME_get0_der", name, byref(start), byref(size))
    return string_at(start, size.value)


def _read_field(name: int, nid: int) -> str:
    index = call("X509_NAME_get_index_by_NID", name, nid, -1, minimum=-1)
    if index < 0:
        return ""
    value = call("X509_NAME_ENTRY_get_data", call("X509_NAME_get_entry", name, index))
    return capture("ASN1_STRING_print_ex", value, _ASN1_STRFLGS_UTF8_CONVERT).decode()


def _read_time(time: int) -> Timestamp:
    text = capture("ASN1_TIME_print_ex", time, _ASN1_DTFLGS_ISO8601).decode()
    return int(datetime.fromisoformat(text).timestamp()) * SECOND
