"""The root certificates that the host trusts, for clients that do not ask OpenSSL for them."""

import ssl
from pathlib import Path

#: In a directory, OpenSSL reads only the files that are named by the hash of their subject.
_HASHED_NAMES = "????????.[0-9]*"


def find_roots() -> str | None:
    """Return the file of root certificates, or else their directory, or None.

    The directory is needed on Ubuntu 22.04, where OpenSSL's default file is absent.
    """
    paths = ssl.get_default_verify_paths()
    if paths.cafile:
        return paths.cafile
    if paths.capath and _list_files(paths.capath):
        return paths.capath
    return None


def read_roots() -> bytes:
    """Return the root certificates as PEM, or b"" if the host has none."""
    roots = find_roots()
    return b"\n".join(file.read_bytes() for file in _list_files(roots)) if roots else b""


def _list_files(roots: str) -> list[Path]:
    return [path for path in (Path(roots), *Path(roots).glob(_HASHED_NAMES)) if path.is_file()]
