"""Calls the public functions of OpenSSL 3, in the copy that the module `ssl` uses."""

import _ssl
import contextlib
import ctypes
import functools
from collections.abc import Callable, Iterator
from ctypes import c_char_p, c_int, c_long, c_void_p

_INT = c_int
_POINTER = c_void_p
#: The types of each function's result and arguments, as its manual page gives them.
_PROTOTYPES: dict[str, tuple[type | None, list[type]]] = {
    "ASN1_STRING_print_ex": (_INT, [_POINTER, _POINTER, ctypes.c_ulong]),
    "ASN1_TIME_print_ex": (_INT, [_POINTER, _POINTER, ctypes.c_ulong]),
    "BIO_ctrl": (c_long, [_POINTER, _INT, c_long, _POINTER]),
    "BIO_free": (_INT, [_POINTER]),
    "BIO_new": (_POINTER, [_POINTER]),
    "BIO_s_mem": (_POINTER, []),
    "ERR_clear_error": (None, []),
    "EVP_CIPHER_CTX_ctrl": (_INT, [_POINTER, _INT, _INT, _POINTER]),
    "EVP_CIPHER_CTX_free": (None, [_POINTER]),
    "EVP_CIPHER_CTX_new": (_POINTER, []),
    "EVP_CipherFinal_ex": (_INT, [_POINTER, _POINTER, _POINTER]),
    "EVP_CipherInit_ex": (_INT, [_POINTER, _POINTER, _POINTER, c_char_p, c_char_p, _INT]),
    "EVP_CipherUpdate": (_INT, [_POINTER, _POINTER, _POINTER, c_char_p, _INT]),
    "EVP_PKEY_Q_keygen": (_POINTER, [_POINTER, c_char_p, c_char_p]),  # and variadic ones
    "EVP_PKEY_free": (None, [_POINTER]),
    "EVP_aes_256_gcm": (_POINTER, []),
    "EVP_sha256": (_POINTER, []),
    "PEM_write_bio_PKCS8PrivateKey": (
        _INT,
        [_POINTER, _POINTER, _POINTER, c_char_p, _INT, _POINTER, _POINTER],
    ),
    "PEM_write_bio_X509_REQ": (_INT, [_POINTER, _POINTER]),
    "X509_NAME_ENTRY_get_data": (_POINTER, [_POINTER]),
    "X509_NAME_get0_der": (_INT, [_POINTER, _POINTER, _POINTER]),
    "X509_NAME_get_entry": (_POINTER, [_POINTER, _INT]),
    "X509_NAME_get_index_by_NID": (_INT, [_POINTER, _INT, _INT]),
    "X509_REQ_free": (None, [_POINTER]),
    "X509_REQ_new": (_POINTER, []),
    "X509_REQ_set_pubkey": (_INT, [_POINTER, _POINTER]),
    "X509_REQ_sign": (_INT, [_POINTER, _POINTER, _POINTER]),
    "X509_free": (None, [_POINTER]),
    "X509_get0_notAfter": (_POINTER, [_POINTER]),
    "X509_get0_notBefore": (_POINTER, [_POINTER]),
    "X509_get0_pubkey": (_POINTER, [_POINTER]),
    "X509_get0_serialNumber": (_POINTER, [_POINTER]),
    "X509_get_issuer_name": (_POINTER, [_POINTER]),
    "X509_get_subject_name": (_POINTER, [_POINTER]),
    "X509_verify": (_INT, [_POINTER, _POINTER]),
    "d2i_X509": (_POINTER, [_POINTER, _POINTER, c_long]),
    "i2a_ASN1_INTEGER": (_INT, [_POINTER, _POINTER]),
    "i2d_PUBKEY_bio": (_INT, [_POINTER, _POINTER]),
    "i2d_X509_bio": (_INT, [_POINTER, _POINTER]),
}
_BIO_CTRL_INFO = 3


class NeedsFallbackError(Exception):
    """This package gives no answer for the input, or on this Python.  `ca.crypto` does."""


def call(name: str, *arguments: object, minimum: int = 1) -> int:
    """The function's result.  Raises NeedsFallbackError if it is NULL or below `minimum`."""
    result = _load_functions()[name](*arguments)
    if result is None or result < minimum:
        _clear_errors()
        raise NeedsFallbackError(f"OpenSSL's {name} failed")
    return result


@contextlib.contextmanager
def owned(kind: str, pointer: int) -> Iterator[int]:
    """Free an object of the C type `kind` after the block."""
    try:
        yield pointer
    finally:
        _load_functions()[f"{kind}_free"](pointer)
        _clear_errors()


def capture(name: str, *arguments: object) -> bytes:
    """Call a function whose first argument is a stream, and return what it writes."""
    with owned("BIO", call("BIO_new", call("BIO_s_mem"))) as stream:
        call(name, stream, *arguments)
        start = c_void_p()
        size = call("BIO_ctrl", stream, _BIO_CTRL_INFO, 0, ctypes.byref(start))
        return ctypes.string_at(start, size)


def _clear_errors() -> None:
    """The thread's TLS connections share the queue of errors, and would take ours for theirs."""
    _load_functions()["ERR_clear_error"]()


@functools.cache
def _load_functions() -> dict[str, Callable[..., int | None]]:
    functions: dict[str, Callable[..., int | None]] = {}
    try:
        # A lookup also searches what the module is linked to.  The calls are short and keep the GIL.
        library = ctypes.PyDLL(getattr(_ssl, "__file__", None))
        for name, prototype in _PROTOTYPES.items():
            functions[name] = function = library[name]
            function.restype, function.argtypes = prototype
    except (OSError, AttributeError) as error:
        raise NeedsFallbackError(f"this Python has no shared OpenSSL 3: {error}") from error
    return functions
