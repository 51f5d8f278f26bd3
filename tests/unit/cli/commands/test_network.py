"""`swarmd network`: like Docker's, but a new network is the swarm's."""

import io
import json
import sys

import pytest

from swarmd.cli.flags.ipam import pools
from swarmd.errors import InvalidArgumentError
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli

BACK = {
    "Id": "b" * 25,
    "Name": "back",
    "Created": "2026-11-24T09:20:07.5Z",
    "Scope": "swarm",
    "Driver": "overlay",
    "Labels": {"b": "2", "a": "1"},
    "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.0.1.0/24"}]},
}
HOST = {"Id": "h" * 64, "Name": "host", "Scope": "local", "Driver": "host", "Created": ""}


def created(cli: Cli, *args: str) -> dict[str, object]:
    """What was posted."""
    cli.answers({"POST /networks/create": Answer({"Id": "n", "Warning": ""}, 201)})
    ran = cli("network", "create", *args)
    assert (ran.code, ran.out, ran.err) == (0, "n\n", "")
    return dict(cli.canned.bodies("POST /networks/create")[-1])


def test_a_new_network_spans_the_swarm_unless_told_otherwise(cli: Cli) -> None:
    assert created(cli, "back") == {
        "Name": "back",
        "Driver": "overlay",
        "Scope": "",
        "IPAM": {"Driver": "default", "Options": {}, "Config": []},
        "Internal": False,
        "Attachable": False,
        "Ingress": False,
        "ConfigOnly": False,
        "Options": {},
        "Labels": {},
    }
    assert created(cli, "-d", "bridge", "back")["Driver"] == "bridge"
    assert created(cli, "--config-only", "back")["Driver"] == "bridge"
    assert created(cli, "--scope", "local", "back")["Driver"] == "bridge"


def test_flags_become_members_as_the_docker_cli_has_them(cli: Cli) -> None:
    addresses = ("--subnet", "10.1.0.0/16,10.2.0.0/16", "--gateway", "10.2.0.1")
    others = ("--aux-address", "printer=10.1.0.9", "--ip-range=10.1.5.0/24", "--ipam-opt", "k=v")
    rest = ("-o", "com.docker.network.driver.mtu=1400", "--label", "a=b", "--ipv6", "--ipv4=false")
    body = created(cli, "--attachable", *addresses, *others, *rest, "back")
    assert body["Attachable"] is True
    assert (body["EnableIPv4"], body["EnableIPv6"]) == (False, True)
    assert (body["Options"], body["Labels"]) == (
        {"com.docker.network.driver.mtu": "1400"},
        {"a": "b"},
    )
    assert body["IPAM"] == {
        "Driver": "default",
        "Options": {"k": "v"},
        "Config": [
            {
                "Subnet": "10.1.0.0/16",
                "IPRange": "10.1.5.0/24",
                "AuxiliaryAddresses": {"printer": "10.1.0.9"},
            },
            {"Subnet": "10.2.0.0/16", "Gateway": "10.2.0.1"},
        ],
    }


@pytest.mark.parametrize(
    ("subnets", "ranges", "gateways", "others", "problem"),
    [
        (["10.0.0.0"], ["x"], [], {}, "invalid ip-range: invalid CIDR address: x"),
        (["10.0.0.0/33"], [], [], {}, "invalid subnet: invalid CIDR address: 10.0.0.0/33"),
        ([], [], ["10.0.0.1"], {}, "every ip-range or gateway must have a corresponding subnet"),
        (
            ["10.0.0.0/8", "10.1.0.0/16"],
            [],
            [],
            {},
            "multiple overlapping subnet configuration is not supported",
        ),
        (["10.0.0.0/24"], ["10.1.0.0/24"], [], {}, "no matching subnet for range 10.1.0.0/24"),
        (["10.0.0.0/24"], [], ["fd00::1"], {}, "no matching subnet for gateway fd00::1"),
        (["10.0.0.0/24"], [], [], {"a": "1.1.1.1"}, "no matching subnet for aux-address 1.1.1.1"),
        (
            ["10.0.0.0/24", "fd00::/64"],
            [],
            ["10.0.0.1", "10.0.0.2"],
            {},
            (
                "cannot configure multiple gateways (10.0.0.2, 10.0.0.1) for the same subnet "
                "(10.0.0.0/24)"
            ),
        ),
    ],
)
def test_addresses_that_do_not_fit_together_are_refused(
    subnets: list[str], ranges: list[str], gateways: list[str], others: dict[str, str], problem: str
) -> None:
    with pytest.raises(InvalidArgumentError) as caught:
        pools(subnets, ranges, gateways, others)
    assert str(caught.value) == problem


def test_a_list_shows_the_swarms_networks_and_the_engines(cli: Cli) -> None:
    cli.answers({"GET /networks": [HOST, BACK]})
    assert cli("network", "ls").out == (
        "NETWORK ID     NAME      DRIVER    SCOPE\n"
        "bbbbbbbbbbbb   back      overlay   swarm\n"
        "hhhhhhhhhhhh   host      host      local\n"
    )
    assert cli("network", "ls", "-q", "--no-trunc").out == f"{'b' * 25}\n{'h' * 64}\n"
    assert cli("network", "ls", "--format", "{{.Name}}:{{.Internal}}:{{.Labels}}").out == (
        "back:false:a=1,b=2\nhost:false:\n"
    )


def test_a_network_is_inspected_under_both_names_of_its_id(cli: Cli) -> None:
    cli.answers({"GET /networks/back": BACK})
    assert json.loads(cli("network", "inspect", "-v", "back").out) == [BACK]
    assert cli.canned.queries("GET /networks/back") == [{"verbose": "true"}]
    shown = "{{.Id}} {{.ID}} {{(index .IPAM.Config 0).Subnet}} {{.Attachable}}"
    assert cli("network", "inspect", "-f", shown, "back").out == (
        f"{'b' * 25} {'b' * 25} 10.0.1.0/24 false\n"
    )
    assert json.loads(cli("network", "inspect", "-f", "{{json .}}", "back").out) == BACK


def test_what_is_gone_already_is_no_failure_with_force(cli: Cli) -> None:
    cli.answers({"GET /networks/back": BACK, "DELETE /networks/back": {}})
    ran = cli("network", "rm", "gone", "back")
    assert (ran.code, ran.out) == (1, "back\n")
    ran = cli("network", "rm", "-f", "gone", "back")
    assert (ran.code, ran.out, ran.err) == (0, "back\n", "")


def typed(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """What the user answers."""
    monkeypatch.setattr(sys, "stdin", io.StringIO(text))


def test_the_routing_mesh_is_removed_only_if_that_is_confirmed(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.answers({"GET /networks/in": {**BACK, "Ingress": True}, "DELETE /networks/in": {}})
    typed(monkeypatch, "n\n")
    assert cli("network", "rm", "in").out.endswith("continue? [y/N] ")
    typed(monkeypatch, "y\n")
    assert cli("network", "rm", "in").out.endswith("continue? [y/N] in\n")


def test_unused_networks_are_pruned_once_that_is_confirmed(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.answers({"POST /networks/prune": {"NetworksDeleted": ["a", "b"]}})
    typed(monkeypatch, "")
    assert cli("network", "prune").code == 0
    assert not cli.canned.asked
    ran = cli("network", "prune", "-f", "--filter", "label=x")
    assert ran.out == "Deleted Networks:\na\nb\n\n"
    assert cli.canned.queries("POST /networks/prune") == [{"filters": '{"label": ["x"]}'}]


def test_a_container_joins_and_leaves_a_network(cli: Cli) -> None:
    cli.answers({"POST /networks/back/connect": {}, "POST /networks/back/disconnect": {}})
    flags = ("--alias", "db", "--alias", "store", "--ip", "10.0.1.9", "--gw-priority", "-1")
    assert cli("network", "connect", *flags, "--driver-opt", "a=b", "back", "c").code == 0
    assert cli.canned.bodies("POST /networks/back/connect") == [
        {
            "Container": "c",
            "EndpointConfig": {
                "IPAMConfig": {"IPv4Address": "10.0.1.9"},
                "Aliases": ["db", "store"],
                "DriverOpts": {"a": "b"},
                "GwPriority": -1,
            },
        }
    ]
    assert cli("network", "disconnect", "-f", "back", "c").code == 0
    assert cli.canned.bodies("POST /networks/back/disconnect") == [
        {"Container": "c", "Force": True}
    ]
