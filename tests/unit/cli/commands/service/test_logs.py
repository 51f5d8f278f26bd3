"""`swarmd service logs` and `stack logs`: whose lines they are."""

import sys

import pytest

from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node, service, task

WEB = service()["ID"]


def frame(stream: int, text: str) -> bytes:
    data = text.encode()
    return bytes([stream, 0, 0, 0]) + len(data).to_bytes(4, "big") + data


def origin(slot: int, service_id: str = WEB) -> str:
    return (
        f"com.docker.swarm.node.id={node()['ID']},com.docker.swarm.service.id={service_id},"
        f"com.docker.swarm.task.id=t{slot}"
    )


def test_lines_of_logs_say_where_they_come_from(cli: Cli) -> None:
    whole = frame(1, f"{origin(1)} one\n") + frame(2, f"{origin(10)},a=b%2Cc two\n")
    pieces = [whole[:5], whole[5:100], whole[100:]]
    cli.answers(
        {
            "GET /services/web": service(replicas=10),
            f"GET /services/{WEB}": service(),
            f"GET /nodes/{node()['ID']}": node(),
            "GET /tasks/t1": task(1),
            "GET /tasks/t10": task(10),
            "GET /services/web/logs": pieces,
        }
    )
    ran = cli("service", "logs", "--no-task-ids", "--details", "--since", "5", "web")
    assert ran.out == "web.1@host1     |  one\n"
    assert ran.err == "web.10@host1    | a=b,c two\n"
    asked = cli.canned.queries("GET /services/web/logs")[0]
    assert asked == {"stdout": "1", "stderr": "1", "tail": "all", "details": "1", "since": "5"}


def test_what_the_daemon_could_not_read_of_logs_is_an_error(cli: Cli) -> None:
    cli.answers({"GET /services/web": service(), "GET /services/web/logs": [frame(3, "oh no\n")]})
    ran = cli("service", "logs", "--raw", "web")
    assert (ran.code, ran.err) == (1, "error from daemon in stream: oh no\n")


def test_a_task_has_logs_too_and_a_terminals_are_raw(cli: Cli) -> None:
    with_tty = task(1)
    with_tty["Spec"]["ContainerSpec"]["TTY"] = True
    cli.answers({"GET /tasks/t1": with_tty, "GET /tasks/t1/logs": [b"a\r\n", b"b"]})
    assert cli("service", "logs", "--raw", "t1").out == "a\r\nb"
    assert cli("service", "logs", "nope").err == "no such task or service: nope\n"


def knows_web(cli: Cli, *lines: bytes) -> None:
    cli.answers(
        {
            "GET /services/web": service(),
            f"GET /services/{WEB}": service(),
            f"GET /nodes/{node()['ID']}": node(),
            "GET /tasks/t1": task(1),
            "GET /tasks/t2": task(2),
            "GET /swarmd/logs": list(lines),
        }
    )


def test_a_slot_and_an_end_are_asked_for_where_an_older_leader_cannot_ignore_them(cli: Cli) -> None:
    knows_web(cli, frame(1, f"{origin(1)} one\n"))
    assert cli("service", "logs", "web.1").out == "web.1.t1@host1    | one\n"
    assert cli("service", "logs", "--until", "9", "web").out == "web.1.t1@host1    | one\n"
    slot, until = cli.canned.queries("GET /swarmd/logs")
    assert slot["task"] == "web.1"
    assert (until["service"], until["until"]) == ("web", "9")


def test_a_span_that_ends_before_it_begins_is_refused(cli: Cli) -> None:
    ran = cli("service", "logs", "--since", "1h", "--until", "1d", "web")
    assert (ran.code, ran.err) == (1, "--since 1h is later than --until 1d: swap them\n")


def test_a_long_line_has_one_origin_and_shares_no_line_with_another_task(cli: Cli) -> None:
    pieces = [(1, "a"), (1, "b\n"), (1, "c"), (2, "d\n"), (3, "of a task that is gone\n")]
    knows_web(cli, *(frame(1, f"{origin(slot)} {text}") for slot, text in pieces))
    assert cli("service", "logs", "--no-task-ids", "--until", "9", "web").out.splitlines() == [
        "web.1@host1    | ab",
        "web.1@host1    | c",
        "web.2@host1    | d",
        "web.?@host1    | of a task that is gone",
    ]


def test_the_lines_of_a_stack_s_services_line_up(cli: Cli) -> None:
    worker = {**service(), "ID": "w"}
    worker["Spec"] = {**worker["Spec"], "Name": "worker"}
    knows_web(cli, frame(1, f"{origin(1)} one\n"), frame(1, f"{origin(2, 'w')} two\n"))
    cli.answers({"GET /services": [service(), worker], "GET /services/w": worker})
    assert cli("stack", "logs", "--no-task-ids", "shop").out.splitlines() == [
        "web.1@host1       | one",
        "worker.2@host1    | two",
    ]
    assert cli.canned.queries("GET /swarmd/logs")[0]["stack"] == "shop"
    cli.answers({"GET /services": []})
    assert cli("stack", "logs", "shop").err == "nothing found in stack: shop\n"


def test_a_manager_that_cannot_search_does_not_ignore_a_pattern(cli: Cli) -> None:
    knows_web(cli, frame(1, f"{origin(1)} one\n"))
    ran = cli("service", "logs", "--grep", "two", "web")
    assert (ran.code, ran.out) == (1, "")
    assert ran.err.startswith("Docker's engine cannot search")


def test_a_terminal_gets_a_containers_colours_and_none_of_its_commands(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "\x1b[31mred\tcell\rweb.2 | \x1b[2J\x1b]0;title\x07\x9b\r\n"
    knows_web(cli, frame(1, f"{origin(1)} {text}"))
    assert cli("service", "logs", "web.1").out == f"web.1.t1@host1    | {text}"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert cli("service", "logs", "web.1").out == (
        "web.1.t1@host1    | \x1b[31mred\tcell\\rweb.2 | \\x1b[2J\\x1b]0;title\\x07\\x9b\x1b[0m\n"
    )
