"""Opens the backups of version 0.2, which took a file's byte order mark as part of the passphrase."""

from swarmd.errors import InvalidArgumentError
from swarmd.wire.backup import unseal


def unseal_backup(sealed: bytes, passphrase: str) -> bytes:
    """Do what `wire.backup.unseal` does, also if the backup was sealed with the mark in front."""
    try:
        return unseal(sealed, passphrase)
    except InvalidArgumentError:
        return unseal(sealed, "\ufeff" + passphrase)
