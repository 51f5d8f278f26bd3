"""`node reboot` goes on where an interrupted run has ended."""

from dataclasses import replace

from swarmd.cli.commands.hosts import remote
from swarmd.client.operations import OPERATIONS
from swarmd.errors import ProgramError
from tests.unit.cli.commands.helpers.hosts import BARE


def test_a_host_that_has_rebooted_meanwhile_is_only_made_active_again(cli, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    worker = {
        "ID": "w",
        "Version": {"Index": 1},
        "Description": {"Hostname": "h"},
        "Spec": {"Role": "worker", "Availability": "active"},
        "Status": {"State": "ready"},
    }
    cli.answers(
        {
            "GET /nodes": [worker],
            "GET /nodes/w": worker,
            "GET /services": [],
            "GET /tasks": [],
            "GET /swarmd/whatif": {"Services": []},
            f"GET {OPERATIONS}": {"Homes": [], "Operations": []},
        }
    )
    reboots = []

    def reboot_and_end_the_run(_name, command):
        reboots.append(command)
        raise ProgramError("interrupted")

    monkeypatch.setattr(
        "swarmd.cli.commands.hosts.rolling._Fleet.set_availability",
        lambda _fleet, _node, availability: worker["Spec"].update(Availability=availability),
    )
    host = replace(BARE, node_id="w", state="active")
    monkeypatch.setattr(remote, "survey", lambda _: replace(host, boot=str(len(reboots))))
    monkeypatch.setattr(remote, "run", reboot_and_end_the_run)

    ran = cli("node", "reboot", "--all")
    assert (ran.code, worker["Spec"]["Availability"]) == (1, "drain"), ran
    ran = cli("node", "reboot", "--all")
    assert (ran.code, worker["Spec"]["Availability"]) == (0, "active"), ran
    assert reboots == ["systemctl reboot"]
