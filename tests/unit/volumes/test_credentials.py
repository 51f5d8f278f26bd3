"""The text of the backups' credentials, other keys in it, and restic's words for refused keys."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.storage.credentials import (
    NewKeys,
    add_key_advice,
    format_credentials,
    read_credentials,
    replace_keys,
)

BUCKET = "s3:https://s3.example.com/bucket"
KEYS = {"AWS_ACCESS_KEY_ID": "new", "AWS_SECRET_ACCESS_KEY": "hunter2"}


@pytest.mark.parametrize("pattern", ["{}", " {} ", '"{}"', "'{}'", '"{}', "# {} = $X"])
def test_any_password_is_read_as_it_was_written(pattern: str) -> None:
    variables = {"RESTIC_PASSWORD": pattern.format("a password of some length"), **KEYS}
    assert read_credentials(format_credentials(BUCKET, variables).encode(), "f") == variables


def test_new_keys_end_the_session_token_and_keep_the_rest() -> None:
    kept = {"RESTIC_PASSWORD": "password", "AWS_DEFAULT_REGION": "north"}
    former = {**kept, "AWS_ACCESS_KEY_ID": "old", "AWS_SESSION_TOKEN": "token"}
    assert replace_keys(former, KEYS) == kept | KEYS
    assert replace_keys(former, {}) == former
    assert "hunter2" not in repr(NewKeys(location=BUCKET, keys=KEYS))


@pytest.mark.parametrize(
    "wrong",
    [
        {"RESTIC_PASSWORD": "hunter2"},
        {"RESTIC_PASSWORD_COMMAND": "hunter2"},
        {"AWS_ACCESS_KEY_ID": ""},
        {"AWS_ACCESS_KEY_ID": "new\nRESTIC_PASSWORD=hunter2"},
    ],
)
def test_keys_bring_no_other_variable(wrong: dict[str, str]) -> None:
    with pytest.raises(InvalidArgumentError) as refusal:
        replace_keys({"RESTIC_PASSWORD": "password"}, KEYS | wrong)
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    ("cause", "is_of_keys"),
    [
        ("Stat: The Access Key Id you provided does not exist in our records.", True),
        ("Stat: The request signature we calculated does not match the signature", True),
        ("Fatal: unable to open config file: Stat: Access Denied.", True),
        ("Stat: The provided token has expired.", True),
        ("Stat: 401 ", True),
        ("client.PutObject: Access Denied.", True),
        ('Stat: Head "https://token.example.com/b": dial tcp: connection refused', False),
        ("Stat: The specified bucket does not exist", False),
        ("mysqldump: Got error: 1045: Access denied for user 'root'", False),
        ("no answer", False),
    ],
)
def test_only_refused_keys_get_the_advice(cause: str, is_of_keys: bool) -> None:
    command = f"`swarmd protect --backup-to {BUCKET}`"
    assert (command in add_key_advice(BUCKET, cause)) == is_of_keys
    assert ("wrong clock" in add_key_advice(BUCKET, cause)) == is_of_keys
    assert add_key_advice("/backups", cause) == cause
