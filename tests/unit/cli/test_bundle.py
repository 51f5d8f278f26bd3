"""A bug report has what helps, names what it lacks, and has no secret."""

import asyncio
import base64
import errno
import json
import logging
import os
from pathlib import Path
from typing import Any

import msgspec
import pytest

from swarmd.api.extensions.doctor_report import report
from swarmd.cli.bundle import allowed
from swarmd.cli.bundle.archive import writing
from swarmd.cli.bundle.gist import Gist
from swarmd.config import DaemonConfig
from swarmd.daemon.logs import keeping
from swarmd.errors import ErrorCode, InvalidArgumentError, NoLeaderError
from swarmd.health.doctor import log_files
from swarmd.health.doctor.facts import Answered, Examined, Finding, HostFacts, Severity
from swarmd.model.receiver import Receiver
from swarmd.model.task import TaskState, TaskStatus
from swarmd.store.entry import PatchTask, PutNode, PutReceiver
from tests.unit.api.fake_cluster import Api, FakeCluster, service, worker
from tests.unit.cli.canned import Answer
from tests.unit.cli.commands.helpers.node_logs import entry
from tests.unit.cli.conftest import Cli
from tests.unit.cli.helpers.bundle import unpacked
from tests.unit.health.doctor.helpers.log_files import write

OLD_COPY = {"State": "old copy", "SizeBytes": 7, "OldSince": "2026-01-02T03:04:05Z"}
MARK = "sesame"
URL = f"https://u:{MARK}@example.org/{MARK}"
LABELS = {"traefik.basicauth.users": MARK, f"only.{MARK}": ""}
ERROR = f"failed to mount local volume: data: password={MARK} {MARK}: permission denied"
DRIVER = {"Name": "local", "Options": {"o": f"password={MARK}", MARK: URL}}
TEMPLATE = {
    "ContainerSpec": {
        "Image": "busybox:latest",
        "Command": [MARK],
        "Args": ["-p", MARK],
        "Env": [f"PASSWORD={MARK}", MARK],
        "Labels": LABELS,
        "User": MARK,
        "Dir": f"/{MARK}",
        "Hosts": [f"192.0.2.1 {MARK}"],
        "Healthcheck": {"Test": ["CMD", MARK], "Retries": 3},
        "Mounts": [
            {"Type": "bind", "Source": f"/{MARK}", "Target": "/a"},
            {
                "Type": "volume",
                "Target": "/b",
                "VolumeOptions": {"DriverConfig": DRIVER, "Labels": LABELS},
            },
        ],
    },
    "LogDriver": {**DRIVER, "Name": "none"},
    "Placement": {"Constraints": [f"node.labels.key!={MARK}"]},
}
INFO = {
    "Name": "host-n1",
    "HttpProxy": URL,
    "Labels": [f"a={MARK}"],
    "RegistryConfig": {"Mirrors": [URL]},
    "Warnings": [MARK],
    "Swarm": {
        "Error": ERROR,
        "Cluster": {
            "Spec": {
                "Labels": {**LABELS, "swarmd.prometheus": URL, "swarmd.managers": "3"},
                "CAConfig": {"SigningCAKey": MARK, "ExternalCAs": [{"URL": URL}]},
                "TaskDefaults": {"LogDriver": DRIVER},
            },
            "JoinTokens": {"Worker": MARK},
        },
    },
}
QUIET = {"Nodes": ["host1"], "Findings": []}
LOG = {"Hostname": "host1", "Versions": {}, "Settings": {}, "Entries": [entry(1)]}


async def marked_swarm() -> dict[str, Any]:
    """The answers of a manager to whom users have given the mark wherever they can."""
    api = Api(FakeCluster())
    await api.cluster.found()
    node = worker("n2")
    spec = msgspec.structs.replace(node.spec, labels=LABELS)
    await api.cluster.commit(PutNode(record=msgspec.structs.replace(node, spec=spec)))
    for kind in ("secret", "config"):
        body = {"Name": kind, "Labels": LABELS, "Data": base64.b64encode(MARK.encode()).decode()}
        assert (await api.ask(f"{kind}_create", body=body)).status == 201
    labels = {**LABELS, "swarmd.route": f"{MARK}.example.org:80"}
    await api.create(service("db", 1, Labels=labels, TaskTemplate=TEMPLATE))
    await api.cluster.settle()
    failed = TaskStatus(state=TaskState.FAILED, message=MARK, err=ERROR)
    await api.cluster.commit(PatchTask(id=next(iter(api.cluster.view().tasks())).id, status=failed))
    receiver = Receiver(id="r", name=MARK, problem=f"{URL} ({MARK}.example.org) refused")
    await api.cluster.commit(PutReceiver(record=receiver))
    routes = {
        "/swarmd/problems": "problem_list",
        "/nodes": "node_list",
        "/services": "service_list",
        "/tasks": "task_list",
        "/swarmd/history": "history",
    }
    return {f"GET {path}": await api.get(name) for path, name in routes.items()}


def marked_log(folder: Path) -> Any:
    with keeping(str(folder)):
        log = logging.getLogger("swarmd.test")
        log.error("a task failed", extra={"task": "t1", "err": ERROR, "new_key": MARK, "host": URL})
        log.error("it says %s", MARK)
        logging.getLogger("aiohttp").error(ERROR)
        try:
            raise ValueError(f"{MARK}\n{MARK}: {MARK}\n    {MARK}")  # noqa: TRY301
        except ValueError:
            log.exception("internal error", extra={"target": f"/x?{MARK}"})
    entries = msgspec.to_builtins(log_files.read(str(folder)))
    return {**LOG, "Settings": {"log_level": "info", "new_flag": MARK}, "Entries": entries}


def marked_findings() -> Any:
    host = HostFacts(is_clock_kept=False, warnings=(f"WARNING: route a: {ERROR}",))
    dump = Finding(severity=Severity.PROBLEM, text=f"The last backup of db failed: {MARK}.")
    return report(
        [Answered(node_id="n1", hostname="a", examined=Examined(host=host))], [("", dump)]
    )


def bundled(cli: Cli, folder: Path) -> tuple[dict[str, str], str]:
    ran = cli("doctor", "--bundle", str(folder / "report"))
    assert ran.code == 0, ran
    return unpacked(folder / "report"), ran.err


def test_a_mark_in_every_place_for_secrets_is_nowhere_in_the_report(
    cli: Cli, tmp_path: Path
) -> None:
    network = {"Name": "back", "Labels": LABELS, "Options": {MARK: MARK}, "IPAM": DRIVER}
    marked = {
        **asyncio.run(marked_swarm()),
        "GET /version": {"Components": [{"Name": "Engine", "Details": {"a": MARK}}]},
        "GET /info": INFO,
        "GET /networks": [network],
        "GET /swarmd/volumes": {"Volumes": [{"Name": MARK, **OLD_COPY}]},
        "GET /swarmd/doctor": marked_findings(),
        "GET /swarmd/nodes/n1/logs": marked_log(tmp_path),
        "GET /swarmd/nodes/n2/logs": Answer({"message": f"node host-n2 is down ({URL})"}, 503),
    }
    assert all(MARK in json.dumps(answer) for answer in marked.values())
    cli.answers({**marked, "GET /swarmd/versions": {"Nodes": {"n1": {"Version": "0.3.0"}}}})
    files, warnings = bundled(cli, tmp_path)
    assert [name for name, text in files.items() if MARK in text.lower() or "://" in text] == []
    # Nothing else is asked for: no secret, config, join token, unlock key, user, token or login.
    assert {one.line for one in cli.canned.asked} == {*marked, "GET /swarmd/versions"}

    gist = "failed to mount … permission denied"
    log = files["nodes/host1-n1/swarmd.log"]
    assert all(gist in text for text in (files["tasks.json"], files["history.json"], log))
    problems = {one["Kind"]: one for one in json.loads(files["problems.json"])}
    assert problems["replicas"]["Title"] == "db has 0 of 1 replicas"
    assert problems["replicas"]["Cause"].endswith(gist)
    assert problems["receiver"]["Title"] == "… receiver … misses messages"
    assert "ERROR a task failed task=t1 " in log
    assert ", in marked_log\n    ValueError: …" in log
    assert "The clock is not synchronized" in files["doctor.json"]
    assert "backup … db failed" in files["doctor.json"]
    assert '"node.labels.key!=…"' in files["services.json"]
    assert json.loads(files["volumes.json"])["Volumes"] == [OLD_COPY]
    assert '"swarmd.managers": "3"' in files["info.json"]
    assert all(f"- {name}: " in files["README.txt"] for name in files.keys() - {"README.txt"})
    assert "- the log of host-n2-n2: … host-n2 … down" in files["README.txt"]
    assert "it lacks the log of host-n2-n2: node host-n2 is down" in warnings
    assert (tmp_path / "report").stat().st_mode & 0o777 == 0o600


def test_a_problem_keeps_its_cause_without_the_key_that_names_a_host() -> None:
    listed = [
        {"Key": f"certificate/{MARK}", "Follows": ""},
        {"Key": "b", "Follows": f"certificate/{MARK}"},
    ]
    found = allowed.kept(listed, allowed.problem(Gist()))
    assert found == [{"Key": 1, "Follows": None}, {"Key": 2, "Follows": 1}]


def test_without_a_leader_it_waits_once_and_has_the_nodes_logs(cli: Cli, tmp_path: Path) -> None:
    cli.answers(
        {
            "GET /swarmd/versions": {"Nodes": {"n1": {}, "n2": {}}},
            "GET /nodes": Answer({"message": str(NoLeaderError())}, 503),
            "GET /swarmd/doctor": QUIET,
            "GET /swarmd/nodes/n1/logs": LOG,
            "GET /swarmd/nodes/n2/logs": {**LOG, "Hostname": "../x"},
        }
    )
    files, _ = bundled(cli, tmp_path)
    assert {"doctor.json", "nodes/host1-n1/swarmd.log", "nodes/___x-n2/swarmd.log"} <= files.keys()
    assert "history: … does not have a leader" in files["README.txt"]
    assert not cli.canned.queries("GET /services")


def test_on_a_worker_it_has_that_node(cli: Cli, tmp_path: Path) -> None:
    cli.answers(
        {
            "GET /swarmd/versions": Answer({"message": "This node is not a swarm manager."}, 503),
            "GET /swarmd/doctor": QUIET,
            "GET /swarmd/nodes/self/logs": LOG,
        }
    )
    files, _ = bundled(cli, tmp_path)
    assert {"doctor.json", "nodes/host1-self/swarmd.log"} <= files.keys()
    assert "other nodes: … not a swarm manager" in files["README.txt"]


def test_if_swarmd_cannot_start_it_has_the_hosts_check_and_log(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "swarmd.cli.commands.node_logs.DaemonConfig", lambda: DaemonConfig(state_dir=str(tmp_path))
    )
    monkeypatch.setattr("swarmd.cli.commands.doctor._examine_this_host", lambda *_: QUIET)
    monkeypatch.setattr("swarmd.cli.commands.doctor._is_swarmd", lambda _: False)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr(
        cli.canned,
        "answer",
        lambda _: Answer({"message": "swarmd does not run"}, 503, code=ErrorCode.NOT_RUNNING),
    )
    write(tmp_path, "failed")
    files, _ = bundled(cli, tmp_path)
    assert files.keys() == {"README.txt", "doctor.json", "nodes/self/swarmd.log"}


@pytest.mark.parametrize("status", [403, 503])
def test_a_caller_who_is_refused_gets_the_reason_and_no_file(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int
) -> None:
    monkeypatch.setattr(cli.canned, "answer", lambda _: Answer({"message": "not you"}, status))
    ran = cli("doctor", "--bundle", str(tmp_path / "report"))
    assert (ran.code, "not you" in ran.err) == (1, True)
    assert [one.name for one in tmp_path.iterdir()] == ["canned.sock"]


def test_a_bad_name_is_refused_before_anything_is_asked(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("nowhere")
    for name, words in (
        (tmp_path / "link", "exists: remove it"),
        (tmp_path / "no" / "file", "choose a directory"),
        ("-", "needs the name of a file"),
    ):
        assert words in cli("doctor", "--bundle", str(name)).err
    assert not cli.canned.asked


@pytest.mark.parametrize("has_links", [True, False])
def test_a_file_that_came_meanwhile_is_not_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_links: bool
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EPERM, "no links")

    if not has_links:
        monkeypatch.setattr(os, "link", refuse)
    with pytest.raises(InvalidArgumentError, match="exists"), writing(str(tmp_path / "a")):
        (tmp_path / "a").write_text("mine")
    with writing(str(tmp_path / "b")) as add:
        add("x", "y")
    assert ((tmp_path / "a").read_text(), unpacked(tmp_path / "b")) == ("mine", {"x": "y"})
    assert len(list(tmp_path.iterdir())) == 2


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        ("task: non-zero exit (137): out of memory", "… non-zero exit (137): out of memory"),
        (
            "no suitable node (insufficient resources on 3 nodes)",
            "no suitable node insufficient resources on 3 nodes",
        ),
        ("[Errno 28] No space left on device: '/x'", "… No space left on device: …"),
        ("password=failed failed7 web7 123456 web.", "… web"),
    ],
)
def test_an_error_keeps_known_phrases_and_names_as_whole_words(text: str, kept: str) -> None:
    gist = Gist()
    gist.learn(["web"])
    assert gist(text) == kept
