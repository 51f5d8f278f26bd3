"""`swarmd swarm transfer-leadership`."""

import pytest

from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli

ROUTE = "POST /swarmd/transfer-leadership"


@pytest.mark.parametrize(("named", "query"), [((), {}), (("host2",), {"to": "host2"})])
def test_it_says_who_leads_now(cli: Cli, named: tuple[str, ...], query: dict[str, str]) -> None:
    cli.answers({ROUTE: {"ID": "2", "Hostname": "host2"}})
    assert cli("swarm", "transfer-leadership", *named).out == "host2 leads.\n"
    assert cli.canned.queries(ROUTE) == [query]


def test_a_leader_that_leads_on_is_a_failure(cli: Cli) -> None:
    cli.answers({ROUTE: Answer({"message": "host1 leads on"}, 409)})
    ran = cli("swarm", "transfer-leadership")
    assert (ran.code, ran.err) == (1, "Error response from daemon: host1 leads on\n")
