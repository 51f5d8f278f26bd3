"""What `stack plan` and `--dry-run` ask and print."""

import json
from pathlib import Path

import pytest

from swarmd.cli.format.tables import Json
from swarmd.cli.plan.differences import GAP, told
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node, service

INFO = {"Swarm": {"NodeID": node()["ID"], "ControlAvailable": True}}
FILE = "services:\n  web:\n    image: nginx\n"
SAVE = "POST /swarmd/stacks/shop/plan"
ARGS = ("--resolve-image", "never", "shop")


def difference(
    kind: str = "service", name: str = "web", action: str = "update", **parts: object
) -> Json:
    found = {"Kind": kind, "Name": name, "Action": action, "Fields": [], "Tasks": []}
    quiet = {"Waiting": 0, "Reason": "", "Remedy": "", "Outdated": 0}
    return {**found, **quiet, "HasGap": False, "LeftVolumes": [], **parts}


def planned(*differences: Json, answers: tuple[Json, ...] = ()) -> Json:
    return {"Answers": answers, "Differences": differences, "IsExact": True}


def field(name: str, before: str | None, after: str | None) -> Json:
    return {"Field": name, "Before": before, "After": after}


def task(name: str, before: str | None, after: str | None) -> Json:
    return {"Task": name, "Before": before, "After": after}


def lines(*differences: Json) -> list[str]:
    return [text for text, _ in told(differences)]


def test_a_change_is_told_field_by_field_and_task_by_task() -> None:
    digest = "sha256:" + "ab" * 32
    fields = [
        field("image", "web:1", f"web:2@{digest}"),
        field("command", "sh -c 'one\ntwo\nthree'", "sh -c 'one\n2\nthree'"),
        field("environment.MODE", None, "fast"),
        field("ports", "80:80/tcp", None),
    ]
    tasks = [
        task("web.1", "a", "a"),
        task("web.2", "a", "b"),
        task("web.3", "b", None),
        task("web.4", None, "b"),
    ]
    change = difference(
        Fields=fields,
        Tasks=tasks,
        Waiting=1,
        Reason="no room",
        Remedy="buy one",
        Outdated=2,
        HasGap=True,
        LeftVolumes=["data"],
    )
    assert lines(change) == [
        "~ service web",
        "  ~ image: web:1 → web:2@sha256:abababababab…",
        "  ~ command:",
        "       sh -c 'one",
        "      -two",
        "      +2",
        "       three'",
        "  + environment.MODE: fast",
        "  - ports: 80:80/tcp",
        "    web.1 is replaced on a",
        "    web.2 stops on a, starts on b",
        "    web.3 stops on b",
        "    web.4 starts on b",
        "  ! No node for 1 task: no room",
        "    Try: buy one",
        "  ! The update waits for them: 2 tasks would stay as before.",
        GAP,
        "  ! Each node has its own volume: data does not move with the task.",
        "    To keep a task with its data, make the service sticky: --sticky, or the label swarmd.sticky=yes",
        "",
        "1 to change. Tasks: 3 stop, 3 start, 1 without a node. Nothing was done yet.",
    ]


def test_start_first_is_not_advised_for_a_service_with_data() -> None:
    said = lines(difference(HasGap=True, HasData=True))
    assert "  ! For a moment none of its tasks runs." in said
    assert "start-first" not in "".join(said)


def test_a_sticky_service_is_told_how_to_move_its_data() -> None:
    tasks = [task("web.1", "a", "a"), task("web.2", "a", "b"), task("web.3", "a", None)]
    said = lines(difference(LeftVolumes=["data"], IsSticky=True, Tasks=tasks))
    advice = [line for line in said if "swarmd" in line]
    assert advice == ["    To move web.2 with its data first: swarmd volume move web.2 b"]


def test_what_moves_by_itself_is_no_change() -> None:
    assert lines(difference(action="", Tasks=[task("web.1", "a", "b")])) == [
        "Nothing would change."
    ]


@pytest.fixture
def compose_file(cli: Cli, tmp_path: Path) -> str:
    """And a cluster without a service."""
    cli.answers({"GET /info": INFO, "GET /services": [], "GET /networks": []})
    path = tmp_path / "compose.yml"
    path.write_text(FILE)
    return str(path)


def test_a_plan_asks_for_what_a_deployment_would_send_and_sends_none_of_it(
    cli: Cli, compose_file: str
) -> None:
    created = {"Status": 201, "Body": {"ID": "x", "Id": "x"}}
    cli.answers(
        {
            "POST /swarmd/plan": planned(answers=(created,)),
            SAVE: {**planned(difference(action="create")), "ID": "7k2m"},
        }
    )
    ran = cli("stack", "plan", "-c", compose_file, *ARGS)
    assert (ran.code, ran.err) == (2, "")
    change, _, summary, advice = ran.out.splitlines()
    assert change == "+ service web"
    assert summary.startswith("1 to create")
    assert "an hour" in advice
    assert advice.endswith("swarmd stack deploy --plan 7k2m shop")
    assert {asked.line for asked in cli.canned.asked if asked.line.startswith("POST")} == {
        "POST /swarmd/plan",
        SAVE,
    }
    (last,) = cli.canned.bodies(SAVE)

    made = {
        "POST /networks/create": Answer({"Id": "x"}, 201),
        "POST /services/create": Answer({"ID": "x"}, 201),
    }
    cli.answers(made)
    cli("stack", "deploy", "-d", "-c", compose_file, *ARGS)
    assert [(one["Path"], one["Body"]) for one in last["Requests"]] == [
        (line.split()[1], cli.canned.bodies(line)[0]) for line in made
    ]


def test_nothing_to_change_and_json(cli: Cli, compose_file: str) -> None:
    answers = ({"Status": 201, "Body": {"ID": "x", "Id": "x"}},)
    cli.answers({"POST /swarmd/plan": planned(answers=answers)})
    ran = cli("stack", "plan", "-c", compose_file, *ARGS)
    assert (ran.code, ran.out) == (0, "Nothing would change.\n")
    assert ran.err.startswith("The plan was not saved: page not found")
    assert json.loads(cli("stack", "plan", "--json", "-c", compose_file, *ARGS).out) == []


def test_what_would_be_refused_is_told_with_its_place_after_what_comes_before(
    cli: Cli, compose_file: str
) -> None:
    made = {"Status": 201, "Body": {"Id": "x"}}
    refused = {"Status": 400, "Body": {"message": "port '80' is taken"}}
    network = difference("network", "shop_default", "create")
    cli.answers(
        {
            "POST /swarmd/plan": [
                Answer(planned(answers=(made,))),
                Answer(planned(answers=(made, refused))),
                Answer(planned(network, answers=(made,))),
            ]
        }
    )
    ran = cli("stack", "plan", "-c", compose_file, *ARGS)
    assert ran.code == 1
    heading, _, change = ran.out.splitlines()[:3]
    assert "before the error" in heading
    assert change.startswith("+ network shop_default")
    assert ran.err == (
        f"{compose_file}:2: failed to create service shop_web: Error response from daemon: "
        "port '80' is taken\n"
    )


def test_a_network_of_this_host_alone_takes_its_name_as_well(cli: Cli, compose_file: str) -> None:
    cli.answers({"GET /networks": [{"Name": "shop_default", "Scope": "local"}]})
    ran = cli("stack", "plan", "-c", compose_file, *ARGS)
    assert ran.code == 1
    assert "network with name shop_default already exists" in ran.err


# ---- --dry-run


def test_a_dry_run_of_a_command_waits_for_nothing_and_keeps_its_words_to_itself(cli: Cli) -> None:
    web = service("web", replicas=1)
    answer = {"Status": 200, "Body": {"Warnings": None}}
    change = difference(Fields=[field("deploy.replicas", "1", "2")])
    cli.answers({"GET /services/web": web, "POST /swarmd/plan": planned(change, answers=(answer,))})
    ran = cli("service", "scale", "--dry-run", "web=2")
    assert (ran.code, ran.err) == (2, "")
    assert ran.out.startswith("~ service web\n  ~ deploy.replicas: 1 → 2\n")
    (*_, last) = cli.canned.bodies("POST /swarmd/plan")
    (sent,) = last["Requests"]
    assert sent["Path"] == f"/services/{web['ID']}/update"
    assert sent["Body"]["Mode"] == {"Replicated": {"Replicas": 2}}


@pytest.mark.parametrize(
    "command",
    [
        "service create --dry-run --no-resolve-image busybox",
        "service update --dry-run --env-add A=1 web",
        "service update --dry-run --rollback web",
        "service rollback --dry-run web",
        "node update --dry-run --availability drain n",
        "node rm --dry-run n",
    ],
)
def test_nothing_but_a_plan_is_sent(cli: Cli, command: str) -> None:
    answer = {"Status": 200, "Body": {"ID": "x"}}
    answers = {"GET /services/web": service("web"), "GET /nodes/n": node()}
    cli.answers({**answers, "POST /swarmd/plan": planned(difference(), answers=(answer,))})
    assert cli(*command.split()).code == 2
    assert {asked.line for asked in cli.canned.asked} - answers.keys() == {"POST /swarmd/plan"}


def test_json_is_of_dry_runs_only(cli: Cli) -> None:
    ran = cli("node", "rm", "--json", "n")
    assert (ran.code, ran.err) == (1, "--json requires --dry-run\n")
    assert cli.canned.asked == []


def test_an_error_after_writes_that_change_nothing_stands_alone(
    cli: Cli, compose_file: str
) -> None:
    same = {"Status": 201, "Body": {"Id": "x"}}
    refused = {"Status": 400, "Body": {"message": "port '80' is taken"}}
    rounds = [(same,), (same, refused), (same,)]
    cli.answers({"POST /swarmd/plan": [Answer(planned(answers=one)) for one in rounds]})
    ran = cli("stack", "plan", "-c", compose_file, *ARGS)
    assert (ran.code, ran.out) == (1, "")
    assert "is taken" in ran.err
