"""Encodes paths in the names of volumes and uploaded files."""

import hashlib
import posixpath
import re

from swarmd.model.storage.volumes import UNNAMED


def name_anonymous_volume(service: str, target: str) -> str:
    """Return the name, without the stack's, that an anonymous volume gets."""
    return UNNAMED + make_slug(posixpath.normpath(f"{service}/{target}"))


def make_slug(path: str) -> str:
    """Encode a path for a volume's name, uniquely.  A change of this encoding would lose users' data."""
    if re.fullmatch(r"[A-Za-z0-9_/-]{1,100}", path):
        return path.replace("/", ".")
    return f"{sanitize(path)[-100:]}..{hash_path(path)}"


def sanitize(text: str) -> str:
    """Replace the characters that a name cannot have."""
    return re.sub(r"[^A-Za-z0-9_.-]", "-", text)


def hash_path(text: str) -> str:
    """Return eight hex digits that tell paths with the same sanitized name apart."""
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:8]
