"""Converts a secret with the credentials of backups that 0.6.0 has accepted as UTF-16."""

import codecs


def recode_as_utf8(data: bytes) -> bytes:
    """Return the secret's text in UTF-8.  A secret is sealed, so this runs whenever it is read."""
    if not data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data
    return data.decode("utf-16", errors="replace").encode()
