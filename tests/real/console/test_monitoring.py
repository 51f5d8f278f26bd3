"""Usage figures on three hosts, and a real Prometheus with the files of packaging/monitoring."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.real.swarm import WEB

pytestmark = pytest.mark.real

ROOT = Path(__file__).parents[3]
FILES = ROOT / "packaging/monitoring"
HELD_BYTES = 20 << 20
#: Holds memory, and uses all CPU time that it is given.
BUSY = f"head -c {HELD_BYTES} /dev/zero >/dev/shm/held; while :; do :; done & {WEB}"


@pytest.fixture(scope="module")
def watched(hosts):
    hosts.reset()
    for daemon in hosts.daemons.values():
        daemon.flags = ("--metrics-addr", ":9324")
    hosts.form(managers=2)
    create = ("service", "create", "--detach", "--name")
    web = ("--mode", "global", "--limit-cpu", "0.05", "--publish", "8080:80")
    hosts.docker(1, *create, "web", *web, "busybox", "sh", "-c", BUSY)
    nowhere = ("--constraint", "node.labels.none==such", "--label", "swarmd.progress-deadline=10s")
    hosts.docker(1, *create, "stuck", *nowhere, "busybox")
    hosts.settled("web", 3)
    return hosts


@pytest.fixture(scope="module")
def query(watched, tmp_path_factory):
    """Asks a Prometheus on the first host, whose configuration differs only in its intervals."""
    folder = shutil.copytree(FILES, tmp_path_factory.mktemp("prometheus") / "etc")
    config = yaml.safe_load((FILES / "prometheus.yml").read_text())
    config["global"] = {"scrape_interval": "2s", "evaluation_interval": "1s"}
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    flags = f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"
    lab = watched.lab
    host = watched.host(1)
    # It ends with the host, after the last test.
    detached = ["setsid", "--fork", "sh", "-c", 'exec "$@" >"$0" 2>&1', str(folder / "log")]
    lab.run(host, [*detached, "prometheus", "--web.listen-address=127.0.0.1:9090", *flags])

    def ask(expression):
        url = "http://127.0.0.1:9090/api/v1/query"
        argv = ["curl", "-sf", "-m", "10", "--data-urlencode", f"query={expression}", url]
        answer = lab.run(host, argv, is_checked=False)
        return [row["metric"] for row in json.loads(answer)["data"]["result"]] if answer else []

    watched.eventually("all nodes are scraped", lambda: len(ask("up == 1")) == 3)
    return ask


def test_a_follower_shows_what_each_node_and_its_tasks_use(watched):
    def is_measured():
        nodes = watched.get(2, "/nodes")
        used = watched.daemons[2].get("/swarmd/usage?services=1")["Nodes"]
        loads = [load for node in used.values() for load in node["Services"].values()]
        return (
            len(loads) == len(nodes)
            and all(0.01 < load["Cores"] < 0.06 for load in loads)
            and all(HELD_BYTES < load["MemoryBytes"] < 2 * HELD_BYTES for load in loads)
            and all(0 < node["DiskBytes"] < node["DiskTotalBytes"] for node in used.values())
        )

    watched.eventually("each task is at its CPU limit, and holds its memory", is_measured)


def test_the_past_of_a_service_adds_up_all_nodes(watched):
    def is_summed():
        watched.asked(3, watched.ip(3), 8080)
        past = watched.daemons[1].get("/swarmd/services/web/usage")
        return any(past["Connections"]) and past["MemoryBytes"][-1] > 2.5 * HELD_BYTES

    watched.eventually("memory and connections are recorded", is_summed)


def test_prometheus_discovers_the_nodes_and_notices_a_service_that_does_not_run(watched, query):
    assert {row["instance"] for row in query("up")} == set(map(watched.host, watched.numbers))
    alerts = watched.awaited("an alert", lambda: query('ALERTS{severity="critical"}') or None, 120)
    assert [(a["alertname"], a["service"]) for a in alerts] == [("SwarmdServiceDown", "stuck")]


def test_every_panel_of_the_dashboard_has_data(watched, query):
    for panel in json.loads((FILES / "grafana.json").read_text())["panels"]:
        expression = panel["targets"][0]["expr"].replace("$__rate_interval", "1m")
        watched.eventually(panel["title"], lambda e=expression: bool(query(e)))


def test_the_metrics_are_documented_well_named_and_all_that_the_alerts_need(watched):
    leader = watched.host(watched.leader(1))
    text = watched.lab.run(leader, ["curl", "-sf", "http://127.0.0.1:9324/metrics"])
    subprocess.run(["promtool", "check", "metrics"], input=text, text=True, check=True)
    served = set(re.findall(r"# TYPE swarmd_(\w+)", text))
    assert set(re.findall(r"swarmd_(\w+)", (FILES / "alerts.yml").read_text())) <= served
    assert served <= set(
        re.findall(r"`(\w+)`", (ROOT / "docs/reference/monitoring.md").read_text())
    )


@pytest.mark.parametrize("subject", ["backup", "certificate", "problem"])
def test_what_is_overdue_or_has_failed_raises_alerts(subject: str):
    cases = Path(__file__).with_name(f"{subject}_alerts.yml")
    subprocess.run(["promtool", "test", "rules", cases], check=True)


def test_a_node_that_does_not_answer_is_named(watched):
    worker = watched.docker(3, "info", "--format", "{{.Swarm.NodeID}}").strip()
    watched.daemons[3].end()
    watched.eventually(
        "only the worker is missing",
        lambda: watched.daemons[1].get("/swarmd/services/web/usage")["Missing"] == [worker],
    )
