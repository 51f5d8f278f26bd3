"""Manages the credentials of the backups for `swarmd protect`.

The credentials are the restic repository's password and, for S3, the bucket's access keys, which
come from the user's environment.  They are stored in the swarm, and in a file on this machine.
That file is needed to rebuild a lost swarm with `swarmd restore --from`.
"""

import hashlib
import os
import re
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple, cast

import msgspec

from swarmd.client import remembered
from swarmd.client.http import Client, Json
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.storage.credentials import (
    KEY_ID,
    LASTING_KEYS,
    PASSWORD,
    REGION,
    SESSION_TOKEN,
    KeyComparison,
    KeyDigests,
    NewKeys,
    abbreviate_key,
    digest_credentials,
    format_credentials,
    read_credentials,
)

KEYS = "/swarmd/backups/keys"


class Renewal(NamedTuple):
    """What differs between the swarm's credentials and this machine's."""

    #: the new credentials; they have no keys if only the file is out of date
    new: NewKeys
    #: sentences for the user; none if there is nothing to do
    lines: list[str]


def locate_file(swarm_id: str) -> Path:
    """Return the path of the file with the swarm's backup credentials on this machine.

    It is not in the project's folder, from where it could get into git or an image.
    """
    return Path(remembered.file(f"backups-{re.sub('[^a-z0-9]', '', swarm_id)}")).with_suffix(".env")


def has_exported_keys(location: str) -> bool:
    """Return whether the environment has any of the keys that this location needs."""
    return location.startswith("s3:") and any(map(os.environ.get, LASTING_KEYS))


def _read_exported_keys() -> dict[str, str]:
    keys = {name: os.environ.get(name, "").strip() for name in LASTING_KEYS}
    if not all(keys.values()) or os.environ.get(SESSION_TOKEN):
        raise InvalidArgumentError(
            f"the swarm needs lasting keys for the bucket: export {' and '.join(LASTING_KEYS)}, "
            f"and no {SESSION_TOKEN}"
        )
    return keys


def make_first_credentials(file: Path, location: str) -> str:
    """Return the text of the secret with the credentials for a new backup repository.

    If an earlier run has left a password in `file`, that password is kept, because it may be in
    use.
    """
    earlier = _parse(_read_file(file))
    if file.exists() and not earlier:
        raise PreconditionError(f"{file} has no valid line {PASSWORD}=…: move that file away")
    variables = {PASSWORD: earlier.get(PASSWORD) or secrets.token_hex(32)}
    if location.startswith("s3:"):
        variables |= _read_exported_keys()
        if region := os.environ.get(REGION):
            variables[REGION] = region.strip()
    return format_credentials(location, variables)


def _compare(client: Client, file: Path, keys: Mapping[str, str]) -> KeyComparison:
    digests = KeyDigests(
        keys=digest_credentials(keys), file=digest_credentials(_parse(_read_file(file)))
    )
    answer = client.post(f"{KEYS}/compare", msgspec.to_builtins(digests))
    return msgspec.convert(answer, KeyComparison)


def is_file_outdated(client: Client, file: Path) -> bool:
    """Return whether this machine has a file with other credentials than the swarm's."""
    return file.exists() and not _compare(client, file, {}).is_file_current


def plan_renewal(client: Client, file: Path, location: str) -> Renewal:
    """Work out what has to change in the swarm's keys and in the file.

    The keys are compared by digests, so that keys meant for something else never leave this
    machine.
    """
    keys = _read_exported_keys() if has_exported_keys(location) else {}
    comparison = _compare(client, file, keys)
    file_step = f"Write the backups' password and keys to {file}, for a rebuild."
    if keys and not comparison.has_same_keys:
        former = f" in place of {comparison.key_id}" if comparison.key_id else ""
        key_step = (
            f"Check the key {abbreviate_key(keys)} in ${KEY_ID}, and use it{former} for the "
            "backups of all projects."
        )
        secret_step = (
            f"Make a new secret, and remove {comparison.secret_name} unless something else uses it."
        )
        return Renewal(NewKeys(location=location, keys=keys), [key_step, file_step, secret_step])
    is_outdated = file.exists() and not comparison.is_file_current
    return Renewal(NewKeys(location=location), [file_step] if is_outdated else [])


def fetch_checked_credentials(client: Client, new: NewKeys) -> str:
    """Return the swarm's password with the new keys, after checking them.  Raises SwarmError."""
    body = msgspec.to_builtins(new)
    if new.keys:
        client.post(f"{KEYS}/check", body)
    return str(cast("Json", client.post(f"{KEYS}/reveal", body))["Value"])


def keep_other_password(file: Path, text: str) -> Path | None:
    """If the file has another password than `text`, copy the file, and return the copy's path.

    The file is about to be overwritten, and its password may be needed to open earlier backups.
    """
    data = _read_file(file)
    if not data or _parse(data).get(PASSWORD) == _parse(text.encode())[PASSWORD]:
        return None
    copy = file.with_suffix(f".former-{hashlib.sha256(data).hexdigest()[:8]}")
    save_privately(copy, data)
    return copy


def _read_file(file: Path) -> bytes:
    try:
        return file.read_bytes() if file.exists() else b""
    except OSError as error:
        raise PreconditionError(f"could not read {file} ({error}): make it readable") from error


def _parse(data: bytes) -> dict[str, str]:
    """Parse a credentials file.  Return an empty dict if the file is not valid."""
    try:
        return read_credentials(data, "the file")
    except InvalidArgumentError:
        return {}


def save_privately(file: Path, data: bytes) -> None:
    """Write the file atomically, readable only by its owner.  Raises PreconditionError."""
    temporary = file.with_suffix(".new")
    try:
        file.parent.mkdir(0o700, parents=True, exist_ok=True)
        temporary.unlink(missing_ok=True)
        temporary.touch(0o600, exist_ok=False)
        with temporary.open("wb") as opened:
            opened.write(data)
            opened.flush()
            os.fsync(opened.fileno())
        temporary.replace(file)
    except OSError as error:
        raise PreconditionError(
            f"could not save the backups' password ({error}): make {file.parent} writable"
        ) from error
