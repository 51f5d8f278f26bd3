"""Which tokens are a problem, and who is told."""

from types import SimpleNamespace

import pytest

from swarmd.health.problem import DAY, Problem, Topic
from swarmd.health.tokens import find_expiring_tokens
from swarmd.model.user import Rights, Token, UserRole


@pytest.mark.parametrize(
    ("life", "used", "today", "title"),
    [
        (90, 70, 75, None),
        (90, 70, 80, "the token ci expires on 1970-04-01"),
        (90, 50, 80, "the token ci expires on 1970-04-01"),
        (90, 89, 91, "the token ci expired on 1970-04-01"),
        (90, 89, 105, None),
        (90, 10, 80, None),
        (30, 0, 29, None),
        (12, 1, 8, None),
        (12, 1, 9, "the token ci expires on 1970-01-13"),
        (2, 1, 2, None),
    ],
)
def test_a_token_in_use_is_listed_around_its_end(life, used, today, title) -> None:
    token = Token(name="ci", digest="", created_at=0, expires_at=life * DAY, used_at=used * DAY)
    view = SimpleNamespace(cluster=SimpleNamespace(tokens=[token]))
    findings = find_expiring_tokens(view, today * DAY)
    assert next((f.title for f in findings if isinstance(f, Problem)), None) == title


def test_only_administrators_see_the_problems_of_credentials() -> None:
    deployer = Rights(role=UserRole.DEPLOY)
    reader = Rights(role=UserRole.READ)
    hidden = {topic for topic in Topic if not deployer.sees_problem(topic, "")}
    assert hidden == {Topic.LOGIN, Topic.RECEIVER, Topic.TOKEN}
    assert [rights.sees_cause(Topic.DEPLOYMENT, "") for rights in (deployer, reader)] == [
        True,
        False,
    ]
