"""Commands and flags as people and tutorials type them: Docker's sentence, then what was meant."""

import pytest

from swarmd.cli.suggestions import distance
from tests.unit.cli.conftest import Cli


@pytest.mark.parametrize(
    ("args", "code", "question"),
    [
        ("servce ls", 1, "'swarmd service'"),
        ("secrets ls", 1, "'swarmd secret'"),
        ("service craete nginx", 1, "'swarmd service create'"),
        ("service list-tasks web", 1, "'swarmd service ps'"),
        ("service delete web", 1, "'swarmd service rm'"),
        ("service restart web", 1, "'swarmd service update --force'"),
        ("deploy -c x.yml shop", 1, "'swarmd stack deploy'"),
        ("init", 1, "'swarmd swarm init'"),
        ("rm", 1, "'swarmd service rm' or 'swarmd stack rm' or 'swarmd node rm'"),
        ("service stop web", 1, "'swarmd service scale'"),
        ("--host unix:///x attach web", 1, "'docker -H unix:///x attach'"),
        ("--hots unix:///x service ls", 125, "'--host'"),
        ("swarm init -advertise-addr 127.0.0.1", 125, "'--advertise-addr'"),
        ("service update --public-rm 80 web", 125, "'--publish-rm'"),
        ("service update --secret-remove pw web", 125, "'--secret-rm'"),
        ("service update -p 80:80 web", 125, "'--publish-add'"),
        ("service update --env A=1 web", 125, "'--env-rm' or '--env-add'"),
        ("service create --replica=3 nginx", 125, "'--replicas'"),
        ("service create --label-add a=b nginx", 125, "'--label'"),
        ("service create --memory 64m nginx", 125, "'--limit-memory'"),
        ("service create -v /data:/data nginx", 125, "'--mount'"),
        ("stack deploy -f x.yml shop", 125, "'--compose-file'"),
        ("service frob", 1, None),
        ("service create --foo x", 125, None),
        ("service create -dz x", 125, None),
    ],
)
def test_who_mistypes_is_asked_what_he_meant(
    cli: Cli, args: str, code: int, question: str | None
) -> None:
    ran = cli(*args.split())
    assert ran.code == code
    said = [line for line in ran.err.splitlines() if line.startswith("Did you mean")]
    assert said == ([] if question is None else [f"Did you mean {question}?"])
    assert ran.err.startswith(("swarmd: unknown command: swarmd ", "unknown "))
    assert not cli.canned.asked


@pytest.mark.parametrize(
    ("one", "other", "far"),
    [("", "", 0), ("a", "", 1), ("servce", "service", 1), ("craete", "create", 1), ("ab", "xy", 2)],
)
def test_letters_between_two_words_are_counted(one: str, other: str, far: int) -> None:
    assert distance(one, other) == distance(other, one) == far
