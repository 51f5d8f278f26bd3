"""A machine without a daemon, whose commands go to the three managers of `node add`."""

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from swarmd.cli.commands.hosts import add
from swarmd.cli.main import run
from swarmd.client import manager_choice, managers, polling, remembered, ssh
from swarmd.client.http import Client, Json, local_host, resolve_host
from swarmd.errors import PreconditionError
from swarmd.wire.errors import NO_LEADER_WARNING
from tests.unit.cli.canned import Answer, Asked, Canned, serving
from tests.unit.cli.conftest import Ran

NAMES = ("h1", "h2", "h3")
#: Forwards to the canned daemon in the host's folder.  A host that is `slow` needs a long limit.
SSH = """#!/bin/sh
while [ "$1" != -L ]; do case $1 in -oConnectTimeout=*) limit=${1#*=} ;; esac; shift; done
echo "$4 $limit" >>"$HOSTS/logins"
[ ! -e "$HOSTS/$4/off" ] || exit 255
[ ! -e "$HOSTS/$4/slow" ] || { sleep 0.3; [ "$limit" = 20 ] || exit 255; }
ln -s "$HOSTS/$4/canned.sock" "${2%%:*}"; echo swarmd-ready; exec cat
"""


def standing(node_id: str, cluster: str = "ours", ids: str = "n1 n2 n3", **differs: object) -> Json:
    is_manager = node_id in ids.split()
    return {
        "NodeID": node_id,
        "LocalNodeState": "active",
        "ControlAvailable": is_manager,
        "RemoteManagers": [{"NodeID": manager_id} for manager_id in ids.split()],
        **({"Cluster": {"ID": cluster}} if is_manager else {}),
        **differs,
    }


class Laptop:
    """Its files are as version 0.3.0 wrote them, until a command has run."""

    def __init__(
        self, folder: Path, hosts: dict[str, Canned], capture: pytest.CaptureFixture[str]
    ) -> None:
        self.folder = folder
        self.hosts = hosts
        self._capture = capture
        remembered.keep("swarm", {"Host": "ssh://h1"})
        remembered.keep("logins", {"n1": "h1", "n2": "h2", "n3": "h3"})
        for name in NAMES:
            self.stands(name, standing(name.replace("h", "n")))

    def __call__(self, *args: str) -> Ran:
        (self.folder / "logins").write_text("")
        return Ran(run(list(args)), *self._capture.readouterr())

    def stands(self, name: str, swarm: Json) -> None:
        self.hosts[name].answers["GET /info"] = [Answer({"Swarm": swarm})]

    def turn_off(self, *names: str) -> None:
        for name in names:
            (self.folder / name / "off").touch()

    def logins(self) -> list[str]:
        return (self.folder / "logins").read_text().splitlines()

    def receivers(self, line: str) -> list[str]:
        return [name for name in NAMES for _ in self.hosts[name].queries(line)]

    def dies_at(self, name: str, line: str, fail: Callable[[], object] = lambda: None) -> None:
        """From this request on, the daemon calls `fail` and then closes the connection."""
        host = self.hosts[name]
        answer = self.hosts[name].answer

        def die(asked: Asked) -> Answer:
            found = answer(asked)
            if host.queries(line):
                fail()
                raise ConnectionAbortedError
            return found

        host.answer = die


@pytest.fixture
def laptop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Laptop]:
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    monkeypatch.setenv("HOSTS", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("SWARMD_HOST", raising=False)
    monkeypatch.setattr(remembered, "_OWN_DAEMON", ())
    monkeypatch.setattr(polling, "_RETRY_INTERVAL_S", 0)
    monkeypatch.setattr(managers, "_SHORT_TIMEOUT_S", 10)  # for a busy machine
    monkeypatch.setattr("socketserver.BaseServer.handle_error", lambda *_: None)
    answers = {
        "GET /secrets": Answer([]),
        "DELETE /services/web": Answer(b""),
        "POST /swarm/leave": Answer(b""),
    }
    with contextlib.ExitStack() as stack:
        hosts = {}
        for name in NAMES:
            (tmp_path / name).mkdir()
            hosts[name] = stack.enter_context(serving(tmp_path / name, answers))
        stack.callback(ssh.forwarded.cache_clear)
        yield Laptop(tmp_path, hosts, capsys)


@pytest.fixture(params=["0.3.0", "current"])
def _either_record(request: pytest.FixtureRequest, laptop: Laptop) -> None:
    if request.param == "current":
        assert laptop("secret", "ls").code == 0
        laptop.hosts["h1"].asked.clear()


def test_the_first_manager_is_used_silently_and_tells_the_others(laptop: Laptop) -> None:
    assert laptop("secret", "ls", "-q") == Ran(0, "", "")
    assert laptop.logins() == ["h1 10"]
    expected = {"Host": "ssh://h1", "ClusterID": "ours", "Managers": ["n1", "n2", "n3"]}
    assert remembered.read("swarm") == expected


@pytest.mark.usefixtures("_either_record")
def test_another_manager_stands_in_until_the_first_is_back(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    laptop.turn_off("h1")
    note = "Using the manager ssh://h2, because ssh://h1 does not answer.\n"
    assert laptop("service", "rm", "web") == Ran(0, "web\n", note)
    assert laptop.receivers("DELETE /services/web") == ["h2"]
    note = "Using the manager ssh://h2, because ssh://h1 failed a moment ago.\n"
    assert (laptop("secret", "ls").err, laptop.logins()) == (note, ["h2 10"])
    (laptop.folder / "h1/off").unlink()
    monkeypatch.setattr(manager_choice, "AVOIDED_S", 0)
    assert (laptop("secret", "ls").err, laptop.logins()) == ("", ["h1 10"])


def test_a_named_host_is_never_replaced(laptop: Laptop, monkeypatch: pytest.MonkeyPatch) -> None:
    laptop.turn_off("h1")
    assert (laptop("-H", "ssh://h1", "secret", "ls").code, laptop.logins()) == (1, ["h1 "])
    monkeypatch.setenv("SWARMD_HOST", "ssh://h1")
    assert (laptop("secret", "ls").code, laptop.logins()) == (1, ["h1 "])


@pytest.mark.usefixtures("_either_record")
@pytest.mark.parametrize(
    ("swarm", "trouble"),
    [
        (standing("x1", "theirs", "x1"), "belongs to another swarm"),
        (standing("x2", "theirs", "x1"), "belongs to another swarm"),
        (standing("n1", ids="n2 n3"), "is a worker"),
        (standing("n1", Warnings=[NO_LEADER_WARNING]), "has no contact with a leader"),
        ({"LocalNodeState": "locked"}, "is locked"),
        ({"LocalNodeState": "inactive"}, "is in no swarm"),
    ],
)
def test_only_a_working_manager_of_the_swarm_is_used(
    laptop: Laptop, swarm: Json, trouble: str
) -> None:
    laptop.stands("h1", swarm)
    ran = laptop("service", "rm", "web")
    assert ran.err == f"Using the manager ssh://h2, because ssh://h1 {trouble}.\n"
    assert laptop.receivers("DELETE /services/web") == ["h2"]


@pytest.mark.usefixtures("_either_record")
def test_the_error_names_all_that_were_tried(laptop: Laptop) -> None:
    laptop.turn_off("h1")
    laptop.stands("h2", standing("x1", "theirs", "x1"))
    laptop.stands("h3", standing("n3", ids="n1 n2"))
    ran = laptop("service", "rm", "web")
    assert ran.err.splitlines()[:4] == [
        "cannot reach a manager of the swarm:",
        "  ssh://h1 does not answer: check that `ssh h1` works",
        "  ssh://h2 belongs to another swarm",
        "  ssh://h3 is a worker",
    ]
    assert (ran.code, laptop.receivers("DELETE /services/web")) == (1, [])


def test_an_old_record_finds_its_swarm_although_the_first_host_was_demoted(laptop: Laptop) -> None:
    laptop.turn_off("h1")
    laptop.stands("h2", standing("n2", ids="n2 n3"))
    laptop.hosts["h2"].answers["GET /nodes/n1"] = [Answer({"ID": "n1"})]
    assert (laptop("secret", "ls").code, laptop.receivers("GET /secrets")) == (0, ["h2"])


def test_a_worker_names_the_new_managers_and_no_other_host_is_tried(laptop: Laptop) -> None:
    remembered.keep("swarm", {"Host": "ssh://h1", "ClusterID": "ours", "Managers": ["n1"]})
    laptop.stands("h1", standing("n1", ids="n3"))
    assert laptop("secret", "ls").code == 0
    assert laptop.logins() == ["h1 20", "h3 10"]


def test_without_a_quorum_the_last_manager_answers(laptop: Laptop) -> None:
    laptop.turn_off("h1", "h2")
    laptop.stands("h3", standing("n3", ControlAvailable=False, Cluster=None))
    laptop.hosts["h3"].answers["GET /secrets"] = [Answer({"message": "no leader"}, 500)]
    ran = laptop("secret", "ls")
    assert ran.err.splitlines() == [
        "Using the manager ssh://h3, because ssh://h1 does not answer and ssh://h2 does not answer.",
        "Error response from daemon: no leader",
    ]


def test_a_manager_without_a_leader_comes_before_a_first_host_that_was_installed_anew(
    laptop: Laptop,
) -> None:
    laptop.stands("h1", {"LocalNodeState": "inactive"})
    laptop.turn_off("h2", "h3")
    assert resolve_host(managers.open_swarm(print)) == "ssh://h1"
    (laptop.folder / "h3/off").unlink()
    laptop.stands("h3", standing("n3", Warnings=[NO_LEADER_WARNING]))
    assert resolve_host(managers.open_swarm(print)) == "ssh://h3"


def test_a_wait_goes_on_when_its_manager_dies(laptop: Laptop) -> None:
    notes: list[str] = []
    client = Client(managers.open_swarm(notes.append))
    answers = polling.poll(lambda: Client(client.host).list("/secrets"), interval_s=0)
    assert next(answers) == []
    laptop.dies_at("h1", "GET /secrets")
    assert next(answers) == []
    assert notes == ["Using the manager ssh://h2, because ssh://h1 does not answer."]
    assert resolve_host(client.host) == "ssh://h2"
    assert Path(local_host(client.host).removeprefix("unix://")).resolve().parent.name == "h2"


@pytest.mark.slow
def test_a_read_does_not_wait_for_a_host_that_has_lost_power(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(managers, "_LIVENESS_INTERVAL_S", 0.05)
    monkeypatch.setattr(managers, "_SHORT_TIMEOUT_S", 1)
    end = threading.Event()
    laptop.dies_at("h1", "GET /secrets", end.wait)
    try:
        ran = laptop("secret", "ls")
    finally:
        end.set()
    assert (ran.code, ran.err) == (
        0,
        "Using the manager ssh://h2, because ssh://h1 does not answer.\n",
    )


def test_a_slow_answer_of_a_live_manager_is_awaited(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    def delay(asked: Asked) -> Answer:
        while asked.line == "GET /secrets" and not laptop.receivers("GET /_ping"):
            time.sleep(0.01)
        return answer(asked)

    monkeypatch.setattr(managers, "_LIVENESS_INTERVAL_S", 0.01)
    laptop.hosts["h1"].answers["GET /_ping"] = [Answer()]
    answer = laptop.hosts["h1"].answer
    laptop.hosts["h1"].answer = delay
    assert (laptop("secret", "ls").err, laptop.receivers("GET /secrets")) == ("", ["h1"])


def test_a_write_that_may_have_arrived_is_not_repeated(laptop: Laptop) -> None:
    laptop.dies_at("h1", "DELETE /services/web")
    ran = laptop("service", "rm", "web")
    assert (ran.code, laptop.receivers("DELETE /services/web")) == (1, ["h1"])
    assert "ssh://h1 broke" in ran.err
    assert "may have been carried out" in ran.err


def test_not_even_a_wait_repeats_it_on_another_manager(laptop: Laptop) -> None:
    laptop.dies_at("h1", "DELETE /services/web")
    client = Client(managers.open_swarm(print))
    with pytest.raises(PreconditionError, match="ssh://h1 did not confirm a change"):
        polling.retry(lambda: client.delete("/services/web"))
    assert laptop.receivers("DELETE /services/web") == ["h1"]


def test_a_write_after_a_pause_is_not_sent_to_a_manager_that_has_died(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(managers, "_LIVENESS_INTERVAL_S", 0)
    client = Client(managers.open_swarm(print))
    assert resolve_host(client.host) == "ssh://h1"
    laptop.dies_at("h1", "GET /info")
    client.delete("/services/web")
    assert laptop.receivers("DELETE /services/web") == ["h2"]


@pytest.mark.parametrize(
    "words",
    [
        "swarm leave --force",
        "swarm init",
        "swarm join h:1",
        "swarm unlock",
        "recover",
        "node vacate",
    ],
)
def test_a_command_for_the_host_itself_goes_to_no_other(laptop: Laptop, words: str) -> None:
    laptop.turn_off("h1")
    ran = laptop(*words.split())
    assert (ran.code, laptop.logins()) == (1, ["h1 20"])
    assert "To choose the host, add -H" in ran.err


def test_the_first_host_can_leave_as_a_worker_but_not_from_another_swarm(laptop: Laptop) -> None:
    laptop.stands("h1", standing("x2", "theirs", "x1"))
    assert laptop("swarm", "leave").code == 1
    laptop.stands("h1", standing("n1", ids="n2 n3"))
    assert (laptop("swarm", "leave").code, laptop.receivers("POST /swarm/leave")) == (0, ["h1"])


@pytest.mark.usefixtures("_either_record")
def test_commands_follow_the_first_host_into_a_swarm_that_they_make_it_form(laptop: Laptop) -> None:
    formed = Answer({"Swarm": standing("x1", "new", "x1")})
    laptop.hosts["h1"].answers |= {
        "GET /info": [Answer({"Swarm": {"LocalNodeState": "inactive"}}), formed],
        "POST /swarm/init": [Answer("x1")],
    }
    Client(managers.open_swarm(print, is_pinned=True)).post("/swarm/init", {})
    assert (laptop("secret", "ls").err, laptop.receivers("GET /secrets")) == ("", ["h1"])


@pytest.mark.slow
def test_a_slow_link_gets_time_and_is_remembered(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(managers, "_SHORT_TIMEOUT_S", 0.2)
    for name in NAMES:
        (laptop.folder / name / "slow").touch()
    assert (laptop("secret", "ls").err, laptop.logins()[-1]) == ("", "h1 20")
    assert (laptop("secret", "ls").err, laptop.logins()) == ("", ["h1 20"])


def test_node_add_replaces_a_first_host_only_if_that_is_no_manager(laptop: Laptop) -> None:
    laptop.turn_off("h1")
    nodes = [{"ID": node_id, "Spec": {"Role": "manager"}} for node_id in ("n1", "n2", "n3")]
    laptop.hosts["h2"].answers |= {
        "GET /nodes": [Answer(nodes), Answer(nodes[1:])],
        "GET /swarm": [Answer({"ID": "ours"})],
    }
    client = Client(managers.open_swarm(print))
    assert [add._has_lost_first_host(client) for _ in range(2)] == [False, True]
    add._remember(client, "staging")
    hosts = [remembered.read(name)["Host"] for name in ("swarm", "swarms/staging")]
    assert hosts == ["ssh://h1", "ssh://h2"]
    add._remember(client, "default")
    assert remembered.read("swarm") == {
        "Host": "ssh://h2",
        "ClusterID": "ours",
        "Managers": ["n2", "n3"],
    }


def test_a_damaged_record_says_what_to_do(laptop: Laptop) -> None:
    remembered.keep("swarm", {"Host": "ssh://h1", "FailedAt": 3})
    assert laptop("secret", "ls").err.endswith("swarm.json is damaged: delete it\n")


def test_a_named_swarm_has_its_own_record_and_stand_ins(laptop: Laptop) -> None:
    for number in "23":
        laptop.stands(f"h{number}", standing(f"n{number}", "theirs", "n2 n3"))
    assert laptop("remote", "add", "staging", "ssh://h2").code == 0
    laptop.stands("h2", standing("n2"))  # it has moved to the default swarm
    assert laptop("--swarm", "staging", "secret", "ls").code == 0
    assert laptop.receivers("GET /secrets") == ["h3"]
    assert "ssh://h2" in remembered.read("swarms/staging")["FailedAt"]
    assert remembered.read("swarm") == {"Host": "ssh://h1"}
