"""Short names never get into a command, and no setting of the user is taken for an internal one."""

import pytest

from swarmd.cli.commands.history import name_principal
from swarmd.deploy.wording import FileNames, word_differences

NAMES = FileNames("shop", {"shop_db", "shop_a.b"}, labels={"shop_db": ["swarmd.port-wait"]})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("shop_db: shop_db.1 waits for shop_a.b, shop_db.", "db: db.1 waits for a.b, db."),
        (
            "shop_db failed: run `swarmd service ps shop_db`",
            "db failed: run `swarmd service ps shop_db`",
        ),
        ("More: swarmd service explain shop_db", None),
        ('set shared-home=shop_db, or write "shop_db"', None),
        ("volume shop_db, shop_db2, /srv/shop_db and the image shop_db:1", None),
    ],
)
def test_only_the_names_of_services_are_shortened(text: str, expected: str | None) -> None:
    assert NAMES.reword(text) == (expected or text)


@pytest.mark.parametrize(
    ("field", "before", "after", "is_shown"),
    [
        ("deploy.labels.swarmd.sticky", None, "yes", False),
        ("deploy.labels.swarmd.sticky", "no", "yes", True),
        ("deploy.labels.swarmd.port-wait", None, "5m", True),
        ("deploy.labels.swarmd.backup", "@daily", None, True),
        ("deploy.labels.io.swarmd.project.hostname", "a", "b", False),
        ("environment.HOST", "db", "shop_db", True),
        ("image", "db:1@sha256:1", "db:1@sha256:2", True),
    ],
)
def test_only_internal_labels_are_hidden(field, before, after, is_shown) -> None:
    fields = [{"Field": field, "Before": before, "After": after}]
    service = {"Kind": "service", "Name": "shop_db", "Action": "update", "Fields": fields}
    (worded,) = word_differences(NAMES, [service | {"Tasks": [], "Reason": "", "LeftVolumes": []}])
    assert (worded["Fields"], "Summary" in worded) == ((fields, False) if is_shown else ([], True))


@pytest.mark.parametrize(
    ("principal", "name"),
    [
        ("uid=0@unix", "root"),
        ("ada via uid=0@unix", "ada via root"),
        ("ops(uid=1000)@unix", "ops"),
        ("uid=1000@unix", "uid=1000"),
        ("ci(token)@192.0.2.1", "ci(token)@192.0.2.1"),
    ],
)
def test_a_local_user_goes_by_name(principal: str, name: str) -> None:
    assert name_principal(principal) == name
