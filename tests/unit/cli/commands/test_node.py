"""`swarmd node`: what it prints, what it posts, how it exits."""

import json
import socket

from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node

INFO = {"Swarm": {"NodeID": node()["ID"], "ControlAvailable": True}}


def test_nodes_are_listed_by_host_with_a_star_at_the_one_that_answers(cli: Cli) -> None:
    down = node(10, ManagerStatus=None, Status={"State": "down"})
    cli.answers({"GET /nodes": [down, node(2), node(1)], "GET /info": INFO})
    assert cli("node", "ls").out == (
        "ID                            HOSTNAME   STATUS    AVAILABILITY   MANAGER STATUS"
        "   ENGINE VERSION\n"
        "node010000000000000000000 *   host1      Ready     Active         Leader"
        "           28.5.2\n"
        "node020000000000000000000     host2      Ready     Active         Reachable"
        "        28.5.2\n"
        "node100000000000000000000     host10     Down      Active"
        "                          28.5.2\n"
    )


def test_a_worker_that_may_become_a_manager_is_on_standby(cli: Cli) -> None:
    named = {"Labels": {"swarmd.manager": "yes"}, "Role": "worker"}
    spare = node(2, ManagerStatus=None, Spec=named)
    shown = []
    for managers in ("3", "0"):
        spec = {"Labels": {"swarmd.managers": managers}}
        info = {"Swarm": {**INFO["Swarm"], "Cluster": {"Spec": spec}}}
        cli.answers({"GET /nodes": [spare, node(1)], "GET /info": info})
        shown.append(cli("node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}").out)
    assert shown == ["host1 Leader\nhost2 Standby\n", "host1 Leader\nhost2 \n"]


def test_a_node_is_promoted_by_reading_and_writing_its_spec(cli: Cli) -> None:
    worker = node(2, Spec={"Role": "worker", "Availability": "active"})
    cli.answers(
        {
            "GET /nodes/a": worker,
            "GET /nodes/b": node(1),
            f"POST /nodes/{worker['ID']}/update": {},
        }
    )
    assert cli("node", "promote", "a", "b").out == (
        f"Node a promoted to a manager in the swarm.\nNode {node()['ID']} is already a manager.\n"
    )
    line = f"POST /nodes/{worker['ID']}/update"
    assert cli.canned.bodies(line) == [{"Role": "manager", "Availability": "active"}]
    assert cli.canned.queries(line) == [{"version": "12"}]


def test_versions_are_listed_on_request_and_are_empty_for_a_node_that_never_reported(
    cli: Cli,
) -> None:
    known = {"Nodes": {node(1)["ID"]: {"Version": "0.3.1", "FeatureLevel": 8}}}
    cli.answers(
        {"GET /nodes": [node(1), node(2)], "GET /info": INFO, "GET /swarmd/versions": known}
    )
    heading, first, second = cli("node", "ls", "--versions").out.splitlines()
    assert heading.endswith("ENGINE VERSION   SWARMD VERSION   FEATURE LEVEL")
    assert (first.split()[-3:], second.split()[-1]) == (["28.5.2", "0.3.1", "8"], "28.5.2")
    assert cli("node", "ls", "--versions", "--format", "{{.SwarmdVersion}}").out == "0.3.1\n\n"


def test_a_nodes_labels_and_availability_are_updated(cli: Cli) -> None:
    labelled = node(Spec={"Labels": {"a": "1", "b": "2"}, "Role": "manager"})
    line = f"POST /nodes/{node()['ID']}/update"
    cli.answers({"GET /nodes/n": labelled, line: {}})
    args = ("--label-add", "c=3", "--label-rm", "a", "--availability", "drain")
    assert cli("node", "update", *args, "n").out == "n\n"
    assert cli.canned.bodies(line) == [
        {"Labels": {"b": "2", "c": "3"}, "Role": "manager", "Availability": "drain"}
    ]
    assert cli("node", "update", "--label-rm", "zz", "n").err == (
        "key zz doesn't exist in node's labels\n"
    )


def test_a_node_is_shown_for_people(cli: Cli) -> None:
    cli.answers({"GET /info": INFO, f"GET /nodes/{node()['ID']}": node()})
    out = cli("node", "inspect", "--pretty", "self").out
    assert "Joined at:             \t2026-11-24 09:08:58.356878106 +0000 utc\n" in out
    assert " Memory:\t\t23.54GiB\n" in out
    assert " Leader:\t\tYes\n" in out


def test_what_a_node_says_of_itself_stays_in_its_lines(cli: Cli) -> None:
    """But for the root certificate, which has many."""
    shown = node()
    shown["Description"] |= {
        "Hostname": "a\nStatus:\x1b[2J",
        "TLSInfo": {
            "TrustRoot": "BEGIN\nMIIB\x1b\nEND",
            "CertIssuerSubject": "",
            "CertIssuerPublicKey": "",
        },
    }
    cli.answers({"GET /nodes/n": shown})
    out = cli("node", "inspect", "--pretty", "n").out
    assert r"a\nStatus:\x1b[2J" in out
    assert "\nBEGIN\nMIIB\\x1b\nEND\n" in out


def test_what_exists_is_inspected_before_what_does_not_is_complained_about(cli: Cli) -> None:
    missing = Answer({"message": "node x not found"}, 404)
    cli.answers({"GET /nodes/n": node(), "GET /nodes/x": missing})
    ran = cli("node", "inspect", "x", "n")
    assert ran.code == 1
    assert json.loads(ran.out) == [node()]
    assert ran.err == "Error response from daemon: node x not found\n"
    assert cli("node", "inspect", "-f", "{{.Description.Hostname}}", "n").out == "host1\n"
    assert cli("node", "inspect", "-f", "json", "n").out.startswith('[{"ID":"node01')
    refused = cli("node", "inspect", "-f", "x", "--pretty", "n")
    assert refused.err == "--format is incompatible with human friendly format\n"


def test_self_on_a_worker_is_refused_in_the_daemons_words(cli: Cli) -> None:
    refusal = Answer({"message": "This node is not a swarm manager."}, 503)
    cli.answers({"GET /info": {"Swarm": {"NodeID": ""}}, "GET /nodes": refusal})
    assert "This node is not a swarm manager." in cli("node", "ps").err


def test_vacating_says_what_follows_or_why_nothing_was_done(cli: Cli) -> None:
    cli.answers({"POST /swarmd/node/vacate": {"Stopped": 2, "Stopping": 1}})
    counts, outlook = cli("node", "vacate").out.splitlines()
    assert "2 stopped" in counts
    assert "1 still stopping" in counts
    assert "engine has restarted" in outlook
    cli.answers({"POST /swarmd/node/vacate": {"Stopped": 0, "Stopping": 0, "Skipped": "locked"}})
    (line,) = cli("node", "vacate").out.splitlines()
    assert "No task" in line
    assert "locked" in line


def test_vacating_waits_for_slow_tasks_and_has_systemd_wait_too(cli, monkeypatch):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        monkeypatch.setenv("NOTIFY_SOCKET", f"@{systemd.getsockname()[1:].decode()}")
        counts = [(2, 1, True), (0, 1, True), (1, 0, False)]
        keys = ("Stopped", "Stopping", "IsPending")
        answers = [Answer(dict(zip(keys, row, strict=True))) for row in counts]
        cli.answers({"POST /swarmd/node/vacate": answers})
        waiting, done = cli("node", "vacate").out.splitlines()[:2]
        assert "Waiting for 1 of 3 tasks" in waiting
        assert "3 stopped" in done
        assert "stopping" not in done
        notices = [systemd.recv(100, socket.MSG_DONTWAIT) for _ in counts]
    assert set(notices) == {b"EXTEND_TIMEOUT_USEC=60000000"}


def test_a_node_is_read_again_if_another_write_came_first(cli: Cli) -> None:
    line = f"POST /nodes/{node()['ID']}/update"
    conflict = Answer({"message": "update out of sequence"}, status=500)
    reads = [Answer(node(Spec={"Labels": labels})) for labels in ({}, {"theirs": "1"})]
    cli.answers({"GET /nodes/n": reads, line: [conflict, Answer({})]})
    assert cli("node", "update", "--label-add", "ours=1", "n").code == 0
    assert cli.canned.bodies(line)[-1] == {"Labels": {"theirs": "1", "ours": "1"}}
    cli.answers({"GET /nodes/n": node(), line: conflict})
    assert "out of sequence" in cli("node", "update", "--label-add", "ours=1", "n").err
