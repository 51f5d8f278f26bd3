"""AES-256-GCM by OpenSSL, in the steps of its manual page EVP_EncryptInit."""

from ctypes import byref, c_char, c_int, create_string_buffer

from swarmd.errors import WireError
from swarmd.legacy.worker_crypto.libcrypto import NeedsFallbackError, call, owned
from swarmd.ports.crypto import DECRYPTION_FAILED

_KEY_BYTES = 32
_NONCE_BYTES = 12
_TAG_BYTES = 16
#: OpenSSL takes the length as an int.
_MAX_DATA_BYTES = 2**31 - 1
_EVP_CTRL_AEAD_GET_TAG = 0x10
_EVP_CTRL_AEAD_SET_TAG = 0x11


def seal(key: bytes, nonce: bytes, data: bytes) -> bytes:
    """As `Crypto.seal`."""
    with owned("EVP_CIPHER_CTX", call("EVP_CIPHER_CTX_new")) as context:
        encrypted = _transform(context, key, nonce, data, encrypt=True)
        _finish(context)
        tag = create_string_buffer(_TAG_BYTES)
        call("EVP_CIPHER_CTX_ctrl", context, _EVP_CTRL_AEAD_GET_TAG, _TAG_BYTES, tag)
    return encrypted + tag.raw


def unseal(key: bytes, nonce: bytes, data: bytes) -> bytes:
    """As `Crypto.unseal`."""
    if len(nonce) != _NONCE_BYTES or len(data) < _TAG_BYTES:
        raise WireError(DECRYPTION_FAILED)
    encrypted = data[:-_TAG_BYTES]
    tag = bytes(data[-_TAG_BYTES:])
    with owned("EVP_CIPHER_CTX", call("EVP_CIPHER_CTX_new")) as context:
        plain = _transform(context, key, nonce, encrypted, encrypt=False)
        call("EVP_CIPHER_CTX_ctrl", context, _EVP_CTRL_AEAD_SET_TAG, _TAG_BYTES, tag)
        try:
            _finish(context)
        except NeedsFallbackError as error:
            raise WireError(DECRYPTION_FAILED) from error
    return plain


def _transform(context: int, key: bytes, nonce: bytes, data: bytes, *, encrypt: bool) -> bytes:
    # OpenSSL is not told the first two lengths, so it would read past a shorter buffer.
    if (len(key), len(nonce)) != (_KEY_BYTES, _NONCE_BYTES) or len(data) > _MAX_DATA_BYTES:
        raise NeedsFallbackError("a key, nonce or text has an unusual length")
    cipher = call("EVP_aes_256_gcm")
    call("EVP_CipherInit_ex", context, cipher, None, bytes(key), bytes(nonce), encrypt)
    # ctypes would make a class for each length of an array.  The extra byte allows an empty text.
    output = bytearray(len(data) + 1)
    size = c_int()
    start = c_char.from_buffer(output)
    call("EVP_CipherUpdate", context, byref(start), byref(size), bytes(data), len(data))
    return bytes(output[: size.value])


def _finish(context: int) -> None:
    """Compute the tag, or check it.  GCM has no padding, so nothing is written."""
    call("EVP_CipherFinal_ex", context, create_string_buffer(_TAG_BYTES), byref(c_int()))
