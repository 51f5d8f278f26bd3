"""The `swarmd` command against real daemons: networks, secrets and configs, in services and stacks."""

import json
import re
import shutil
import signal
from pathlib import Path

import pytest

from swarmd.cli.format.tables import parse_time
from tests.real.api.helpers.swarmd_command import EXAMPLES, ran, read, swarmd
from tests.real.swarm import BRIEFLY, SLEEP, RealSwarm
from tests.unit.cli.helpers.bundle import unpacked

pytestmark = pytest.mark.real


def test_a_service_gets_what_was_made_by_hand_and_other_files_by_an_update(
    swarm: RealSwarm,
) -> None:
    missing = ran(swarm, "service", "create", "--network", "back", *SLEEP).stderr.strip()
    _, _, command = missing.partition("Create it first: swarmd ")
    network = swarmd(swarm, *command.split()).strip()
    shown = swarmd(swarm, "network", "inspect", "-f", "{{.Name}} {{.Scope}}", network)
    assert shown == "back swarm\n"
    swarmd(swarm, "secret", "create", "-l", "of=test", "pw", "-", data="sesame")
    swarmd(swarm, "config", "create", "site", "-", data="listen 80;")

    files = ("--secret", "source=pw,target=login,mode=0400", "--config", "site")
    swarmd(
        swarm, "service", "create", BRIEFLY, "--name", "web", "--network", "back", *files, *SLEEP
    )
    assert read(swarm, "web", "/run/secrets/login") == "sesame"
    assert read(swarm, "web", "/site") == "listen 80;"
    pretty = swarmd(swarm, "service", "inspect", "--pretty", "web")
    assert "Configs:\n Target:\tsite\n  Source:\tsite\n" in pretty
    assert "Secrets:\n Target:\tlogin\n  Source:\tpw\n" in pretty

    refused = ran(swarm, "secret", "rm", "pw")
    assert refused.returncode == 1
    assert "secret 'pw' is in use by the following service: web" in refused.stderr
    moved = ("--secret-rm", "pw", "--secret-add", "source=pw,target=/key", "--config-rm", "site")
    swarmd(swarm, "service", "update", *moved, "web")
    assert read(swarm, "web", "/key") == "sesame"

    swarmd(swarm, "service", "rm", "web")
    assert swarmd(swarm, "secret", "rm", "pw") == "pw\n"
    assert swarmd(swarm, "config", "rm", "site") == "site\n"
    swarm.eventually("no task uses it", lambda: ran(swarm, "network", "rm", "back").returncode == 0)


def test_a_stack_follows_its_files_and_leaves_nothing(swarm: RealSwarm, tmp_path: Path) -> None:
    shutil.copy(EXAMPLES / "site.yml", tmp_path)
    shutil.copytree(EXAMPLES / "site", tmp_path / "site")
    page = tmp_path / "site" / "index.html"
    how = ("--detach=false", "--resolve-image=never", "-c", str(tmp_path / "site.yml"))
    planned = ran(swarm, "stack", "plan", *how[1:], "site")
    assert (planned.returncode, "sesame" in planned.stdout) == (2, False)
    assert "4 to create. Tasks: 2 start." in planned.stdout
    assert swarmd(swarm, "secret", "ls", "-q") == ""

    def seen() -> set[str]:
        address = f"guest:sesame@{swarm.ip(2)}"
        return {swarm.asked(1, address, 8082) for _ in range(4)}

    swarmd(swarm, "stack", "deploy", *how, "site")
    before = swarm.settled("site_web", 2)
    swarm.eventually("the page is there", lambda: seen() == {page.read_text().strip()})
    assert swarm.asked(1, swarm.ip(2), 8082) != page.read_text().strip(), "without the password"

    swarmd(swarm, "stack", "deploy", *how, "site")
    assert swarm.settled("site_web", 2) == before, "the same files restart nothing"

    page.write_text("new\r\n")
    planned = ran(swarm, "stack", "plan", *how[1:], "site")
    assert planned.returncode == 2
    assert "~ configs.site_page: /www/index.html → /www/index.html, revision 2" in planned.stdout
    assert swarm.settled("site_web", 2) == before, "a plan changes nothing"
    swarmd(swarm, "stack", "deploy", *how, "site")
    after = swarm.settled("site_web", 2)
    assert not set(before) & set(after)
    places = {swarm.host(task.place) for task in after}
    assert places == set(re.findall(r"site_web\.\d .*on (\S+)$", planned.stdout, re.MULTILINE))
    assert ran(swarm, "stack", "plan", *how[1:], "site").stdout == "Nothing would change.\n"
    swarm.eventually("the new page is there", lambda: seen() == {"new"})

    swarmd(swarm, "stack", "rm", "site")
    for noun in ("service", "secret", "config"):
        assert swarmd(swarm, noun, "ls", "-q") == ""


def test_the_doctor_finds_the_port_that_one_host_keeps_closed(swarm: RealSwarm) -> None:
    swarm.eventually("all networks are up", lambda: ran(swarm, "doctor").returncode == 0)
    well = swarmd(swarm, "doctor")
    assert "PROBLEM" not in well
    # A lab's hosts have none.
    assert f"{swarm.host(2)}: The name server 127.0.0.1 does not answer" in well
    closed = ("INPUT", "-p", "udp", "--dport", "4789", "-j", "DROP")
    swarm.lab.run(swarm.host(3), ["iptables", "-I", *closed])
    try:
        found = ran(swarm, "doctor")
    finally:
        swarm.lab.run(swarm.host(3), ["iptables", "-D", *closed])
    assert found.returncode == 1
    assert f"{swarm.host(3)}: The firewall blocks other nodes on 4789/udp" in found.stdout
    pair = f"Between {swarm.host(1)} and {swarm.host(3)}: no packet of the overlay networks"
    assert pair in found.stdout
    assert f"Between {swarm.host(1)} and {swarm.host(2)}" not in found.stdout


def test_the_doctor_finds_networks_that_carry_pings_and_no_tcp(swarm: RealSwarm) -> None:
    """As a network card does that spoils checksums."""
    spoilt = ("INPUT", "-i", "swb+", "-p", "tcp", "-j", "DROP")
    swarm.lab.run(swarm.host(3), ["iptables", "-t", "mangle", "-I", *spoilt])
    try:
        found = ran(swarm, "doctor")
    finally:
        swarm.lab.run(swarm.host(3), ["iptables", "-t", "mangle", "-D", *spoilt])
    assert found.returncode == 1
    # Neither the questions of one nor the answers to the other arrive.
    assert f"Between {swarm.host(1)} and {swarm.host(3)}: pings through the overlay" in found.stdout
    assert f"Between {swarm.host(1)} and {swarm.host(2)}" not in found.stdout


def test_the_doctor_opens_a_host_that_was_closed_by_hand(swarm: RealSwarm) -> None:
    """An accept of swarmd's in another table changes nothing there."""
    by_hand = "add table inet hand; add chain inet hand input { type filter hook input priority 0; policy drop; }"
    by_hand += "; add rule inet hand input ct state established accept; add rule inet hand input iif lo accept"
    swarm.lab.run(swarm.host(3), ["nft", by_hand])
    swarm.lab.run(swarm.host(3), ["sysctl", "-w", "net.ipv4.ip_forward=0"])
    try:
        found = json.loads(ran(swarm, "doctor", "--json", by=3).stdout)["Findings"]
        found = [one for one in found if "Key" not in one]  # the probes'
        remedies = [
            one["Remedy"] for one in found if one["Severity"] == "problem" and one["Remedy"]
        ]
        # Packets are passed on again; the ports of other nodes, and containers' questions for names.
        assert [remedy.split()[0] for remedy in remedies] == ["sysctl", "nft", "nft"]
        for remedy in remedies:
            swarm.lab.run(swarm.host(3), ["sh", "-c", remedy])
        swarm.eventually("the doctor is content", lambda: ran(swarm, "doctor").returncode == 0)
    finally:
        swarm.lab.run(swarm.host(3), ["nft", "delete table inet hand"])


def test_a_service_that_waits_is_explained_and_runs_after_the_command_that_is_advised(
    swarm: RealSwarm,
) -> None:
    create = ("service", "create", "--detach", "--name", "picky", "--constraint")
    swarmd(swarm, *create, "node.labels.disk==ssd", *SLEEP)
    swarm.eventually("it waits", lambda: "1 waits" in swarmd(swarm, "service", "explain", "picky"))
    said = swarmd(swarm, "service", "explain", "picky")
    assert "drop the constraint node.labels.disk==ssd" in said
    command, _, choices = said.partition("Try: swarmd ")[2].partition(";    # choose NODE from ")
    advice = command.replace("NODE", choices.partition(",")[0]).split()
    swarmd(swarm, *advice)
    swarm.settled("picky", 1)
    assert swarmd(swarm, "service", "explain", "picky") == "picky: 1 of 1 tasks run.\n"
    placed = swarmd(swarm, "task", "explain", "picky.1")
    assert "No other node could run the task." in placed
    assert f"started on {advice[-1]}" in placed
    assert "because the service had too few tasks" in placed
    assert "+ labels.disk: ssd" in ran(swarm, "history", "--node", advice[-1], by=2).stdout
    assert re.search(r"root +service picky +created", swarmd(swarm, "history", "picky"))
    # No other node has the label.
    assert "picky: 1 → 0 tasks" in swarmd(swarm, "whatif", "--drain", advice[-1])
    assert "new-1 0 → 1" in swarmd(swarm, "whatif", "--down", advice[-1], "--add", advice[-1])
    created = json.loads(swarmd(swarm, "history", "--json", "picky"))["Events"][0]["Time"]
    later = f"{parse_time(created) + 0.001:.6f}"
    assert re.search(r"picky +replicated +0 +1 ", swarmd(swarm, "history", "--at", later))
    assert swarmd(swarm, "whatif", "--scale", "picky=1").startswith("Every task would stay")
    drained = ran(swarm, "node", "update", "--dry-run", "--availability", "drain", advice[-1])
    assert drained.returncode == 2
    assert "~ availability: active → drain" in drained.stdout
    assert f"picky.1 stops on {advice[-1]}" in drained.stdout
    assert "! No node for 1 task" in drained.stdout
    swarmd(swarm, "node", "update", "--label-rm", "disk", advice[-1])


def test_the_traceback_of_a_removed_service_is_found_on_every_node(swarm: RealSwarm) -> None:
    crash = "echo serving; echo Traceback >&2; echo '  Timeout after 30 s' >&2; exit 3"
    create = ("service", "create", "-d", "--no-resolve-image", "--mode=global", "--name=crash")
    swarmd(swarm, *create, "--restart-condition=none", "busybox", "sh", "-c", crash)

    def failed() -> list[str]:
        return [
            task["ID"] for task in swarm.get(1, "/tasks") if "(3)" in task["Status"].get("Err", "")
        ]

    swarm.eventually("it has failed everywhere", lambda: len(failed()) == len(swarm.numbers))
    first = failed()[0]
    listing = ("ps", "-aq", "--filter=name=^crash")
    container = json.loads(swarm.docker(1, "inspect", swarm.docker(1, *listing).split()[0]))[0]
    assert container["HostConfig"]["LogConfig"]["Config"] == {"max-size": "10m", "max-file": "3"}
    swarmd(swarm, "service", "rm", "crash")
    swarm.eventually(
        "its containers are gone", lambda: not any(swarm.docker(n, *listing) for n in swarm.numbers)
    )
    found = ran(swarm, "service", "logs", "-t", "--since=3d", "-i", "--grep=^ +timeout", "crash")
    lines = found.stderr.splitlines()
    assert (found.returncode, found.stdout, lines) == (0, "", sorted(lines))
    assert [line.partition("| ")[2] for line in lines] == ["  Timeout after 30 s"] * len(
        swarm.numbers
    )
    assert swarmd(swarm, "service", "logs", "--raw", first[:12]) == "serving\n"


def test_a_stack_that_is_not_healthy_yet_has_logs_and_a_cause(swarm: RealSwarm) -> None:
    long_line = "head -c 40000 /dev/zero | tr '\\0' x; echo; sleep 900"
    check = {"test": "echo no quorum; false", "interval": "1s", "start_period": "10m"}
    common = {"image": "busybox", "stop_grace_period": "0s"}
    services = {
        "db": {**common, "command": "sh -c 'echo no peers; sleep 900'", "healthcheck": check},
        "shell": {**common, "command": ["sh", "-c", long_line], "tty": True},
    }
    deploy = ("stack", "deploy", "--resolve-image=never", "-c", "-", "slow")
    swarmd(swarm, *deploy, data=json.dumps({"services": services}))

    def texts(*argv: str) -> list[str]:
        return sorted(line.partition("| ")[2] for line in swarmd(swarm, *argv).splitlines())

    both = ["no peers", "x" * 40000]
    swarm.eventually("both have written", lambda: texts("stack", "logs", "slow") == both)
    assert swarm.docker(2, "service", "logs", "--raw", "slow_shell") == "x" * 40000 + "\n"
    assert texts("service", "logs", "--since", "1d", "slow_db.1") == ["no peers"]
    assert texts("stack", "logs", "--until", "1h", "slow") == []
    assert texts("stack", "logs", "--follow", "--until=-1s", "slow") == both
    explain = ("service", "explain", "slow_db")
    swarm.eventually("it says why", lambda: "; the health check on" in swarmd(swarm, *explain))


def test_a_nodes_log_outlasts_its_daemon_and_a_report_has_no_secret(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    # The engine quotes the command in its error, which goes to the task, the history and the log.
    on_third = ("--constraint", f"node.hostname=={swarm.host(3)}", "--restart-condition", "none")
    swarmd(swarm, "service", "create", "-d", "--name", "db", *on_third, SLEEP[0], "/sesame")
    swarm.eventually(
        "it has failed",
        lambda: "sesame" in json.dumps([task["Status"] for task in swarm.get(1, "/tasks")]),
    )
    asking = ("node", "logs", swarm.host(3))
    victim = swarm.daemons[3]
    before = swarmd(swarm, *asking)
    assert " INFO serving " in before
    victim.end(signal.SIGKILL)
    try:
        assert re.search(r"its daemon, on \S+: swarmd node logs", ran(swarm, *asking).stderr)
        swarmd(swarm, "doctor", "--bundle", str(tmp_path / "without"))
    finally:
        swarm.start(3)
    swarm.eventually("it answers again", lambda: ran(swarm, *asking).returncode == 0)
    after = swarmd(swarm, *asking)
    assert after.startswith(before)
    assert " INFO swarmd starts " in after.removeprefix(before)
    swarmd(swarm, "doctor", "--bundle", str(tmp_path / "whole"))
    without = unpacked(tmp_path / "without")
    whole = unpacked(tmp_path / "whole")
    assert f"Missing:\n- the log of {swarm.host(3)}-" in without["README.txt"]
    assert "Missing:\n- nothing" in whole["README.txt"]
    assert sum(" INFO serving " in text for text in whole.values()) == 3
    assert "starting container failed" in whole["tasks.json"]
    assert "sesame" in after
    assert not re.search("sesame|SWMTKN", str(whole))
