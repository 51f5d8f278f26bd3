"""The one table of paths."""

import pytest

from swarmd.api import routes
from swarmd.api.routes import Kind, Match


@pytest.mark.parametrize(
    ("request_line", "match"),
    [
        ("GET /services", Match(Kind.OURS, "service_list")),
        ("POST /services/create", Match(Kind.OURS, "service_create")),
        ("GET /services/web", Match(Kind.OURS, "service_inspect", {"id": "web"})),
        ("GET /services/a%20b", Match(Kind.OURS, "service_inspect", {"id": "a b"})),
        ("DELETE /services/create", Match(Kind.OURS, "service_remove", {"id": "create"})),
        ("POST /services/web/update", Match(Kind.OURS, "service_update", {"id": "web"})),
        ("GET /swarm", Match(Kind.OURS, "swarm_inspect")),
        ("POST /%73warm/init", Match(Kind.OURS, "swarm_init")),
        ("HEAD /_ping", Match(Kind.MERGED, "ping")),
        ("GET /networks/n1", Match(Kind.MERGED, "network_inspect", {"id": "n1"})),
        ("POST /networks/prune", Match(Kind.MERGED, "network_prune")),
        ("POST /containers/c1/attach", Match(Kind.HIJACKED, "container_attach", {"id": "c1"})),
        ("POST /exec/e1/start", Match(Kind.HIJACKED, "exec_start", {"id": "e1"})),
        ("POST /session", Match(Kind.HIJACKED, "session")),
        ("GET /containers/c1/json", Match(Kind.MERGED, "container_inspect", {"id": "c1"})),
        ("GET /containers/c1/logs", Match(Kind.PASSED, "container_logs", {"id": "c1"})),
        ("GET /containers/c1/changes", Match(Kind.PASSED)),
        ("GET /distribution/a/b:1/json", Match(Kind.PASSED, "distribution", {"id": "a/b:1"})),
        ("GET /distribution", Match(Kind.PASSED)),
        ("GET /images/host:5000/team/web:1/json", Match(Kind.PASSED)),
        ("GET /events", Match(Kind.MERGED, "events")),
        ("PUT /networks/n1", Match(Kind.PASSED)),
        ("GET /", Match(Kind.PASSED)),
        ("GET ", Match(Kind.PASSED)),
        ("GET /swarm/", Match(Kind.UNKNOWN)),
        ("GET /services/", Match(Kind.UNKNOWN)),
        ("PUT /services/web", Match(Kind.UNKNOWN)),
        ("GET /nodes/a/b", Match(Kind.UNKNOWN)),
        ("GET /swarmd/doctor", Match(Kind.OURS, "doctor")),
        ("GET /swarmd", Match(Kind.UNKNOWN)),
        ("GET /swarm%2Funlockkey", Match(Kind.OURS, "swarm_unlock_key")),
        ("POST /swarm%2finit", Match(Kind.OURS, "swarm_init")),
        ("GET /swarm%2Fother", Match(Kind.UNKNOWN)),
        ("POST /networks/a%2Fconnect", Match(Kind.MERGED, "network_connect", {"id": "a"})),
        ("GET /networks/a%2Fb", Match(Kind.MERGED, "network_inspect", {"id": "a/b"})),
    ],
)
def test_a_path_leads_to_whoever_answers_it(request_line: str, match: Match) -> None:
    method, path = request_line.split(" ")
    assert routes.find(method, path) == match


@pytest.mark.parametrize(
    "route", routes.ROUTES, ids=lambda route: f"{route.method} {route.pattern}"
)
def test_every_row_of_the_table_is_found_by_its_own_path(route: routes.Route) -> None:
    found = routes.find(route.method, route.pattern.replace("{id}", "x"))
    assert (found.kind, found.name) == (route.kind, route.name)
