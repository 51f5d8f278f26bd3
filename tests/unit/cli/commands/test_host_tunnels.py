"""`node add`, `node upgrade` and a take-over refuse hosts that would have to encrypt, and cannot."""

import contextlib
from dataclasses import replace
from types import SimpleNamespace

import pytest

from swarmd.cli.commands.hosts import add, packages, remote, rolling, tunnel_ends, tunnels
from swarmd.cli.commands.hosts.facts import Package
from swarmd.cli.commands.hosts.tunnel_ends import End
from swarmd.cli.commands.swarm_mode import take_over
from swarmd.client import remembered
from swarmd.client.http import Client
from swarmd.errors import UnavailableError
from swarmd.model.features import LEVEL_0_7, WAY_UP
from swarmd.model.names import LEFT_MESSAGE
from swarmd.model.networking.encryption import Encryption
from swarmd.model.settings import ENCRYPT_DATA
from tests.unit.cli.canned import Answer
from tests.unit.cli.commands.helpers.hosts import BARE
from tests.unit.cli.commands.swarm_mode.helpers.listed import Listed

PUBLIC = {"h1": "192.0.2.1", "h2": "192.0.2.2", "h3": "192.0.2.3"}
PRIVATE = {"h1": "10.0.0.1", "h2": "10.0.0.2", "h3": "100.64.0.3"}
ABLE = {"port": "51820", "ipv6": "yes", "tools": "yes", "perl": "yes", "wireguard": "yes"}
VPN = {
    "Spec": {"Name": "vpn"},
    "Endpoint": {"Ports": [{"Protocol": "udp", "PublishedPort": 51820}]},
}
PLAIN = {"Key": "encryption", "Title": "traffic is not encrypted", "Cause": "open 51820/udp"}


class Hosts:
    """Answers the survey and the probe, and fails for any script that would change a host."""

    def __init__(self) -> None:
        #: By host, the answers that differ from `ABLE`.  None leaves one out.
        self.answers = {}
        self.closed = set()
        self.unreachable = set()
        self.probed = set()

    def run(self, login: str, script: str) -> str:
        name = login.removeprefix("root@")
        if name in self.unreachable:
            raise UnavailableError(f"cannot log in to {name}.")
        if script == tunnel_ends.SURVEY:
            answers = ABLE | self.answers.get(name, {})
            return "".join(f"swarmd.{key}={text}\n" for key, text in answers.items() if text)
        assert script.startswith("perl ")
        self.probed.add(name)
        open_names = set() if name in self.closed else PUBLIC.keys() - self.closed
        return "swarmd.passed=" + " ".join(f"{PUBLIC[key]} {PRIVATE[key]}" for key in open_names)


@pytest.fixture(autouse=True)
def hosts(monkeypatch, tmp_path) -> Hosts:
    hosts = Hosts()
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(remote, "run", hosts.run)
    return hosts


def build_node(name: str, address: str) -> dict:
    return {
        "ID": name,
        "Description": {"Hostname": name},
        "Spec": {"Role": "worker"},
        "Status": {"State": "ready", "Addr": address},
    }


def answer_as_swarm(cli, addresses: dict[str, str], labels=None, services=()) -> None:
    nodes = [build_node(name, address) for name, address in addresses.items()]
    cli.answers(
        {
            "GET /info": {"Swarm": {"LocalNodeState": "active", "ControlAvailable": True}},
            "GET /nodes": nodes,
            **{f"GET /nodes/{node['ID']}": node for node in nodes},
            "GET /swarm": {"Spec": {"Labels": labels}},
            "GET /services": list(services),
            "GET /swarmd/versions": {"Nodes": {name: {"FeatureLevel": 11} for name in addresses}},
        }
    )


@pytest.mark.parametrize(
    ("answers", "words"),
    [
        ({}, ""),
        ({"wireguard": None}, "The kernel of h2 has no WireGuard"),
        ({"ipv6": None}, "ipv6.disable=1"),
        ({"tools": None}, "h2 lacks the program wg"),
        ({"socket": 'UNCONN 0 0 *:51820 *:* users:(("vpnd",pid=7,fd=3))'}, "On h2, vpnd has 51820"),
        ({"socket": "UNCONN 0 0 *:51999 *:*", "port": "51999"}, "WireGuard link has 51999/udp"),
    ],
)
def test_a_host_that_cannot_have_a_tunnel_is_refused(hosts, answers: dict, words: str) -> None:
    hosts.answers["h2"] = answers
    ends = [End(name, address) for name, address in PUBLIC.items()]
    problems = tunnels.check(tunnels.find_pairs(ends, (), Encryption.PUBLIC), (), "Way out")
    if words:
        assert (words in problems[0], problems[1:]) == (True, ["Way out."])
    else:
        assert problems == []


def test_a_closed_port_is_one_refusal_that_names_its_host_first(hosts) -> None:
    hosts.closed = {"h3"}
    hosts.answers["h1"] = {"port": "51999"}
    ends = [End(name, address) for name, address in PUBLIC.items()]
    refusal, _ = tunnels.check(tunnels.find_pairs(ends, (), Encryption.PUBLIC), (), "Way out")
    assert "h3 (192.0.2.3) and h1 (192.0.2.1) and 1 more: open 51820/udp and 51999/udp" in refusal


@pytest.fixture
def add_hosts(cli, monkeypatch):
    def run(addresses: dict[str, str], *flags: str, is_new: bool = True):
        facts = [replace(BARE, name=name) for name in addresses]
        monkeypatch.setattr(
            add, "_find_current_manager", lambda session, _: None if is_new else session.client
        )
        monkeypatch.setattr(add, "_check_hosts", lambda *_: (facts, {}))
        monkeypatch.setattr(add, "_choose_addresses", lambda *_: addresses)
        return cli("node", "add", *flags, *addresses)

    return run


@pytest.mark.parametrize(
    ("addresses", "flags", "is_refused"),
    [
        (PUBLIC, (), True),
        (PUBLIC, ("--encrypt-data=false",), False),
        (PRIVATE, (), False),
        (PRIVATE, ("--encrypt-data",), True),
        (PRIVATE | {"h1": PUBLIC["h1"]}, (), True),
        ({"h2": PUBLIC["h2"]}, (), False),
    ],
)
def test_a_new_swarm_needs_tunnels_only_for_pairs_that_encrypt(
    add_hosts, hosts, addresses: dict[str, str], flags: tuple[str, ...], is_refused: bool
) -> None:
    hosts.closed = {"h2"}
    ran = add_hosts(addresses, *flags, "--dry-run")
    assert (ran.code, "add --encrypt-data=false" in ran.err) == (int(is_refused), is_refused), ran


def test_a_new_swarm_is_formed_with_the_setting(monkeypatch) -> None:
    requests = []
    monkeypatch.setattr(Client, "post", lambda _, path, body: requests.append((path, body["Spec"])))
    add._form_or_join("h1", PUBLIC["h1"], None, {ENCRYPT_DATA: "no"})
    assert requests == [("/swarm/init", {"Labels": {ENCRYPT_DATA: "no"}})]


def test_a_further_host_is_tested_with_the_nodes_whose_login_is_known(cli, add_hosts, hosts):
    answer_as_swarm(cli, {"h1": PUBLIC["h1"], "h2": PUBLIC["h2"]})
    remembered.keep("logins", {"h1": "root@h1"})
    hosts.closed = {"h3"}
    ran = add_hosts({"h3": PUBLIC["h3"]}, is_new=False)
    assert (ran.code, hosts.probed) == (1, {"h1", "h3"})
    assert "swarm update --encrypt-data=false" in ran.err
    assert "h2: its tunnels are not tested beforehand" in ran.out
    hosts.unreachable = {"h1"}
    ran = add_hosts({"h3": PUBLIC["h3"]}, "--dry-run", is_new=False)
    assert (ran.code, "since cannot log in to h1." in ran.out) == (0, True), ran


@pytest.mark.parametrize(("labels", "code"), [(None, 1), ({ENCRYPT_DATA: "no"}, 0)])
def test_the_flag_does_not_change_a_swarm_that_exists(cli, add_hosts, labels, code: int) -> None:
    answer_as_swarm(cli, {"h1": PUBLIC["h1"]}, labels)
    ran = add_hosts({"h3": PUBLIC["h3"]}, "--encrypt-data=false", "--dry-run", is_new=False)
    assert (ran.code, "swarm update --encrypt-data=false" in ran.err) == (code, bool(code)), ran


@pytest.fixture
def installed(monkeypatch) -> list[str]:
    """The hosts on which `node upgrade` has installed its package."""
    names = []

    def survey_all(logins):
        return [replace(BARE, name=name, node_id=name, version="0.6.0") for name in logins], []

    monkeypatch.setattr(remote, "survey_all", survey_all)
    monkeypatch.setattr(packages, "choose", lambda *_: [Package("0.7.0", "amd64")])
    monkeypatch.setattr(packages, "is_older", lambda *_: False)
    monkeypatch.setattr(remote, "install_optional", lambda _: None)
    monkeypatch.setattr(packages, "copied", lambda _: contextlib.nullcontext(names.append))
    monkeypatch.setattr(rolling._Fleet, "wait_for_node", lambda *_: None)
    return names


@pytest.mark.parametrize(
    ("addresses", "labels", "services", "answers", "words"),
    [
        (PUBLIC, None, (), {"wireguard": None}, "h2 has no WireGuard"),
        (PUBLIC, None, (VPN,), {}, "Service vpn publishes 51820/udp"),
        (PUBLIC, None, (), {"tools": None}, ""),
        (PUBLIC, {ENCRYPT_DATA: "no"}, (VPN,), {"wireguard": None}, ""),
        (PRIVATE, None, (VPN,), {"wireguard": None}, ""),
        (PRIVATE, {ENCRYPT_DATA: "yes"}, (), {"wireguard": None}, "h2 has no WireGuard"),
        (PRIVATE, None, (), {"wireguard": None, "data-path": PUBLIC["h2"]}, "h2 has no WireGuard"),
    ],
)
def test_an_upgrade_checks_the_pairs_that_will_encrypt(
    cli, hosts, installed, *, addresses, labels, services, answers, words
) -> None:
    answer_as_swarm(cli, addresses, labels, services)
    hosts.answers["h2"] = answers
    ran = cli("node", "upgrade", "--all", f"--dry-run={str(not words).lower()}")
    assert (ran.code, installed, words in ran.err) == (int(bool(words)), [], True), ran


def test_an_upgrade_refuses_a_system_that_is_too_old_before_it_begins(cli, installed, monkeypatch):
    def survey_all(logins):
        systems = {"h2": "debian 11"}
        hosts = (
            replace(BARE, name=name, node_id=name, system=systems.get(name, "debian 12"))
            for name in logins
        )
        return list(hosts), []

    answer_as_swarm(cli, PRIVATE)
    monkeypatch.setattr(remote, "survey_all", survey_all)
    ran = cli("node", "upgrade", "--all")
    assert (ran.code, installed, "system of h2" in ran.err) == (1, [], True), ran


@pytest.mark.parametrize(
    ("names", "problems", "code", "words"),
    [
        (("h1", "h2", "h3"), [], 0, "Waiting until the nodes encrypt"),
        (("h1", "h2", "h3"), [PLAIN], 1, "traffic is not encrypted: open 51820/udp"),
        (("h1", "h2"), [PLAIN], 0, "until you have upgraded h3 too"),
    ],
)
def test_an_upgrade_ends_with_encrypted_traffic_or_says_otherwise(
    cli, installed, names, problems, code, words
) -> None:
    answer_as_swarm(cli, PUBLIC)
    levels = {name: {"FeatureLevel": LEVEL_0_7 if name in names else 11} for name in PUBLIC}
    cli.answers({"GET /swarmd/versions": {"Nodes": levels}, "GET /swarmd/problems": problems})
    ran = cli("node", "upgrade", "--timeout=1", *names)
    assert (ran.code, installed, words in ran.out + ran.err) == (code, list(names), True), ran


@pytest.mark.parametrize(
    ("status", "refusal"),
    [
        ({"State": "ready"}, f"The swarmd of h3 is older than 0.6.0. {WAY_UP}.\n"),
        ({"State": "down"}, "Remove a node whose host is gone"),
        ({"State": "down", "Message": LEFT_MESSAGE}, ""),
    ],
)
def test_an_upgrade_is_refused_beside_a_node_before_0_6(cli, installed, status, refusal) -> None:
    answer_as_swarm(cli, PRIVATE)
    nodes = [build_node(name, address) for name, address in PRIVATE.items()]
    nodes[2]["Status"] |= status
    levels = {"h1": {"FeatureLevel": 11}, "h3": {"FeatureLevel": 10}}
    cli.answers({"GET /nodes": nodes, "GET /swarmd/versions": {"Nodes": levels}})
    ran = cli("node", "upgrade", "h1")
    assert (ran.code, installed) == ((1, []) if refusal else (0, ["h1"]))
    assert refusal in ran.err


@pytest.mark.parametrize(
    "versions",
    [{"Nodes": {name: {"FeatureLevel": 10} for name in PUBLIC}}, Answer({"message": "no"}, 404)],
    ids=["0.5", "0.2"],
)
def test_a_swarm_before_0_6_gets_only_that_version(cli, installed, monkeypatch, versions) -> None:
    answer_as_swarm(cli, PUBLIC, services=[VPN])  # which would stop the encryption of 0.7
    monkeypatch.setattr(rolling._Fleet, "wait_for_services", lambda *_: None)
    cli.answers({"GET /_ping": Answer(level=10), "GET /swarmd/versions": versions})
    assert WAY_UP in cli("node", "upgrade", "--all").err
    assert installed == []

    monkeypatch.setattr(packages, "choose", lambda *_: [Package("0.6.1", "amd64")])
    assert (cli("node", "upgrade", "--all").code, installed) == (0, list(PUBLIC))


def build_docker_swarm(addresses: dict[str, str], setting: str) -> Listed:
    swarm = Listed()
    if setting:
        swarm.swarm["Spec"]["Labels"][ENCRYPT_DATA] = setting
    for name, address in addresses.items():
        swarm.facts[name]["data_path_address"] = address
    return swarm


@pytest.mark.parametrize(
    ("addresses", "setting", "encrypts"),
    [(PUBLIC, "", True), (PUBLIC, "no", False), (PRIVATE, "", False), (PRIVATE, "yes", True)],
)
def test_a_take_over_checks_and_announces_the_pairs_that_encrypt(
    hosts, addresses, setting, encrypts
):
    swarm = build_docker_swarm(addresses, setting)
    hosts.closed = {"h3"}
    plan = swarm.plan_move()
    problems = take_over._check_tunnels(SimpleNamespace(plan=plan, lists=swarm.lists))
    assert ("add --encrypt-data=false" in str(problems)) is encrypts
    assert ("swarmd encrypts" in str(plan.lines)) is encrypts
    assert ("is plain again" in str(swarm.plan_back(swarm.move()).lines)) is encrypts


@pytest.mark.parametrize("removed", [(), ("h2", "h3")])
def test_an_encrypted_network_needs_wireguard_whatever_the_setting(hosts, removed) -> None:
    swarm = build_docker_swarm(PRIVATE, "no")
    for name in removed:
        swarm.remove_node(name)
    swarm.add_network("vault", "10.0.1.0/24", Options={"encrypted": ""})
    survey = SimpleNamespace(plan=swarm.plan_move(), lists=swarm.lists)
    assert take_over._check_tunnels(survey) == []
    hosts.answers["h1"] = {"wireguard": None}
    refusal, reason = take_over._check_tunnels(survey)
    assert ("root@h1 has no WireGuard" in refusal, "vault is encrypted" in reason) == (True, True)


def test_the_flag_of_a_take_over_is_added_to_dockers_labels() -> None:
    manager = SimpleNamespace(get=lambda _: {"ID": "s", "Spec": {"Labels": {"team": "a"}}})
    swarm = take_over._fetch_swarm(manager, {ENCRYPT_DATA: "no"})
    assert swarm == {"ID": "s", "Spec": {"Labels": {"team": "a", ENCRYPT_DATA: "no"}}}
