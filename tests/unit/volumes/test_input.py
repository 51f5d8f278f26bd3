"""Credentials, settings and times as users write them."""

from datetime import UTC, datetime, timedelta

import pytest

from swarmd.client.operations import chosen_backup
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.model import settings
from swarmd.model.scheduling.schedule import check_schedule
from swarmd.model.spec import ContainerSpec, Mount, ServiceMode, ServiceSpec, TaskSpec
from swarmd.model.validation.pitfalls import pitfalls
from swarmd.volumes.repository import read_credentials

PASSWORD = "twenty $characters # or more="
CLEAN = f"RESTIC_PASSWORD={PASSWORD}\nAWS_ACCESS_KEY_ID=key\n"


@pytest.mark.parametrize(
    "data",
    [
        CLEAN.encode(),
        CLEAN.replace("\n", "\r\n").encode("utf-8-sig"),
        f"# backups\n\nexport RESTIC_PASSWORD='{PASSWORD}'\n AWS_ACCESS_KEY_ID = \"key\"".encode(),
    ],
)
def test_credentials_are_parsed_alike_in_every_file_format(data: bytes) -> None:
    assert read_credentials(data, "f") == {"RESTIC_PASSWORD": PASSWORD, "AWS_ACCESS_KEY_ID": "key"}


def test_a_single_bare_line_is_the_password() -> None:
    assert read_credentials(f"{PASSWORD}\r\n".encode(), "f") == {"RESTIC_PASSWORD": PASSWORD}


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"hunter2", "at least 20 characters"),
        (b"AWS_ACCESS_KEY_ID=hunter2 and twenty more", "needs a RESTIC_PASSWORD"),
        (f"{CLEAN}RESTIC_PASSWORD_COMMAND=hunter2".encode(), "line 3 of f: write NAME=value"),
        (b"\xff\x00hunter2", "f is not UTF-8 text"),
        (CLEAN.encode("utf-16"), "f is not UTF-8 text: save .* as UTF-8"),
    ],
)
def test_wrong_credentials_are_refused_without_being_quoted(data: bytes, error: str) -> None:
    with pytest.raises(InvalidArgumentError, match=error) as raised:
        read_credentials(data, "f")
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("label", "text", "value"),
    [
        (settings.BACKUP_KEEP, "7d, 4w,3", {"daily": 7, "weekly": 4, "last": 3}),
        (settings.BACKUP_COMMAND, "sh -c 'a | b'", ("sh", "-c", "a | b")),
        (settings.BACKUP_TO, "/mnt/my backups/", "/mnt/my backups"),
        (settings.BACKUP_TO, "s3:s3.amazonaws.com/bucket", "s3:s3.amazonaws.com/bucket"),
        (settings.BACKUP_TO, "sftp://u@[::1]:22//srv", "sftp://u@[::1]:22//srv"),
        (settings.BACKUP_KEEP, "0d", None),
        (settings.BACKUP_KEEP, "7d,8d", None),
        (settings.BACKUP_COMMAND, "pg_dump | gzip", None),
        (settings.BACKUP_COMMAND, "sh -c 'open", None),
        (settings.BACKUP_TO, "backups", None),
        (settings.BACKUP_TO, "s3:https://key:secret@host/bucket", None),
        (settings.BACKUP_TO, "sftp:-oProxyCommand=x:/srv", None),
        (settings.BACKUP_TO, "rclone:remote:path", None),
    ],
)
def test_a_setting_is_parsed_or_rejected(label: str, text: str, value: object) -> None:
    parse = settings.SETTINGS[label].type.parse
    if value is None:
        with pytest.raises(InvalidArgumentError):
            parse(label, text)
    else:
        assert parse(label, text) == value


def test_a_backup_needs_a_sticky_service_and_a_schedule_that_comes() -> None:
    with pytest.raises(InvalidArgumentError, match=r"needs swarmd\.sticky=yes"):
        settings.check_settings({settings.BACKUP: "@daily"})
    with pytest.raises(InvalidArgumentError, match="write minute, hour"):
        check_schedule({settings.BACKUP: "nightly"}, is_job=False)
    labels = {
        settings.BACKUP: "@daily",
        settings.BACKUP_TRIAL: "never",
        settings.TIME_ZONE: "Asia/Tokyo",
    }
    check_schedule(labels, is_job=False)


def backups() -> list[dict]:
    """Of noon three days ago and yesterday, and of this moment."""
    now = datetime.now().astimezone()  # noqa: TID251
    noon = now.replace(hour=12, minute=0, second=0)
    times = (noon - timedelta(days=3), noon - timedelta(days=1), now)
    return [
        {"ID": c * 64, "Time": at.astimezone(UTC).isoformat()}
        for c, at in zip("abc", times, strict=True)
    ]


@pytest.mark.parametrize(
    ("at", "chosen"),
    [("", "c"), ("today", "c"), ("Yesterday", "b"), ("1h", "b"), ("2d", "a"), ("aaaaaaaa", "a")],
)
def test_a_time_selects_the_last_backup_up_to_it(at: str, chosen: str) -> None:
    assert chosen_backup(backups(), at, "db.1")["ID"][0] == chosen


def test_a_date_selects_up_to_its_end_and_a_listed_time_selects_its_backup() -> None:
    listed = backups()
    moment = datetime.fromisoformat(listed[1]["Time"]).astimezone()
    for at in (f"{moment:%Y-%m-%d}", f"{moment:%Y-%m-%d %H:%M:%S}"):
        assert chosen_backup(listed, at, "db.1") is listed[1]


@pytest.mark.parametrize(
    ("at", "error"),
    [("30d", "the oldest backup of db.1 is from"), ("dddddddd", "has none"), ("soon", "write a")],
)
def test_a_time_without_a_backup_is_refused(at: str, error: str) -> None:
    with pytest.raises(SwarmError, match=error):
        chosen_backup(backups(), at, "db.1")


@pytest.mark.parametrize(
    ("labels", "warned"),
    [
        ({settings.BACKUP: "@daily"}, ["backups leave out /host"]),
        (
            {settings.BACKUP_COMMAND: "dump"},
            ["can neither restore nor try", "covers all of /a, /b", "backups leave out /host"],
        ),
        (
            {settings.BACKUP_COMMAND: "dump", "swarmd.dump-covers": "/a, /host"},
            ["can neither restore nor try", "mount such a volume at /host"],
        ),
        ({}, []),
    ],
)
def test_data_that_a_backup_would_omit_causes_a_warning(labels: dict, warned: list[str]) -> None:
    mounts = (
        *(Mount(source=name, target=f"/{name}") for name in "ab"),
        Mount(type="bind", source="/home", target="/host"),
    )
    template = TaskSpec(container_spec=ContainerSpec(image="db", mounts=mounts), force_update=0)
    found = pitfalls(
        ServiceSpec(name="db", labels=labels, task_template=template, mode=ServiceMode())
    )
    assert all(words in text for words, text in zip(warned, found, strict=True))


@pytest.mark.parametrize(
    ("labels", "is_warned"),
    [
        ({}, False),
        ({settings.BACKUP: "@hourly"}, True),
        ({settings.BACKUP: "@hourly", "swarmd.failover-max-loss": "2h"}, False),
    ],
)
def test_move_after_beside_backups_causes_a_warning(labels: dict, *, is_warned: bool) -> None:
    template = TaskSpec(container_spec=ContainerSpec(image="db"), force_update=0)
    labels = {settings.MOVE_AFTER: "5m", **labels}
    spec = ServiceSpec(name="db", labels=labels, task_template=template, mode=ServiceMode())
    assert any("waits for a restore" in text for text in pitfalls(spec)) == is_warned
