"""The file of a backup: what opens it, and what is said of one that does not open."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.ids import Version
from swarmd.wire.backup import SALT_BYTES, VERSION, State, check, seal, unseal
from swarmd.wire.packed import pack, unpack

pytestmark = pytest.mark.slow

SALT = bytes(range(SALT_BYTES))
STATE = State(release="1", index=Version(7), as_of=5, is_current=True, slices=(b"hush",))


@pytest.fixture(scope="module")
def sealed() -> bytes:
    return seal(pack(STATE), "passphrase", SALT)


def test_the_passphrase_opens_it_and_nothing_is_in_clear(sealed: bytes) -> None:
    assert unpack(unseal(sealed, "passphrase"), State) == STATE
    assert b"hush" not in sealed
    assert b"hush" not in repr(STATE).encode()


def test_another_passphrase_does_not(sealed: bytes) -> None:
    with pytest.raises(InvalidArgumentError, match="wrong passphrase"):
        unseal(sealed, "Passphrase")


def test_a_file_that_is_cut_anywhere_says_so(sealed: bytes) -> None:
    for length in range(1, len(sealed)):
        with pytest.raises(InvalidArgumentError, match="is cut off"):
            check(sealed[:length])


def test_a_file_with_any_byte_changed_is_refused_before_it_is_opened(sealed: bytes) -> None:
    for at in range(len(sealed)):
        damaged = bytearray(sealed)
        damaged[at] ^= 1
        with pytest.raises(InvalidArgumentError):
            check(bytes(damaged))


def test_bytes_behind_its_end_are_damage(sealed: bytes) -> None:
    with pytest.raises(InvalidArgumentError, match="damaged"):
        check(sealed + b"\0")


def test_a_file_of_a_newer_version_names_both(sealed: bytes) -> None:
    newer = sealed[:8] + (VERSION + 1).to_bytes(2, "little") + sealed[10:]
    with pytest.raises(InvalidArgumentError, match=r"newer swarmd \(format 2, this one knows 1\)"):
        check(newer)


@pytest.mark.parametrize("data", [b"", b"x", b"services: {}\n", b"\0" * 100])
def test_another_file_is_no_backup(data: bytes) -> None:
    with pytest.raises(InvalidArgumentError, match="not a swarm backup"):
        check(data)
