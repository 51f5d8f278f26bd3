"""A backup opens with its passphrase, whether or not a byte order mark was sealed with it."""

import hashlib

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.migrations.backup_passphrase import unseal_backup
from swarmd.wire.backup import SALT_BYTES, seal


@pytest.mark.parametrize("mark", ["", "\ufeff"])
def test_only_the_right_passphrase_opens_it(mark, monkeypatch):
    def derive_quickly(passphrase, salt):
        return hashlib.sha256(passphrase.encode() + salt).digest()

    monkeypatch.setattr("swarmd.wire.backup._key", derive_quickly)
    sealed = seal(b"state", f"{mark}correct horse", bytes(SALT_BYTES))
    assert unseal_backup(sealed, "correct horse") == b"state"
    with pytest.raises(InvalidArgumentError, match="wrong passphrase"):
        unseal_backup(sealed, "another horse")
