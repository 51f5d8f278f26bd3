"""`swarmd swarm`: what it prints, what it posts, how it exits."""

import io
from pathlib import Path

import pytest

from swarmd.errors import ErrorCode
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node

INFO = {"Swarm": {"NodeID": node()["ID"], "ControlAvailable": True}}


def test_a_swarm_is_made_and_says_how_to_join_it(cli: Cli) -> None:
    cli.answers(
        {
            "POST /swarm/init": node()["ID"],
            f"GET /nodes/{node()['ID']}": node(),
            "GET /swarm": {"JoinTokens": {"Worker": "SWMTKN-1-w", "Manager": "SWMTKN-1-m"}},
        }
    )
    ran = cli("swarm", "init", "--advertise-addr", "10.0.0.1", "--task-history-limit", "3")
    assert ran.out == (
        f"Swarm initialized: current node ({node()['ID']}) is now a manager.\n\n"
        "To add a worker to this swarm, run the following command:\n\n"
        "    swarmd swarm join --token SWMTKN-1-w 10.0.0.1:2377\n\n"
        "To add a manager to this swarm, run 'swarmd swarm join-token manager' and follow the "
        "instructions.\n"
    )
    asked = cli.canned.bodies("POST /swarm/init")[0]
    assert asked["ListenAddr"] == "0.0.0.0:2377"
    assert asked["Spec"] == {"Orchestration": {"TaskHistoryRetentionLimit": 3}}
    assert "Availability" not in asked


def test_a_node_outside_of_a_swarm_has_no_join_tokens(cli: Cli) -> None:
    message = "This node is not a swarm manager."
    cli.answers(
        {"GET /info": {"Swarm": {"NodeID": ""}}, "GET /swarm": Answer({"message": message}, 503)}
    )
    assert cli("swarm", "join-token", "worker").err == f"Error response from daemon: {message}\n"


def test_advice_names_the_command_that_asks_swarmd(cli: Cli) -> None:
    """`docker swarm init` would ask the engine, beside which no swarmd runs then."""
    message = 'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to'
    cli.answers({"GET /nodes": Answer({"message": message}, 503)})
    assert 'Use "swarmd swarm init" or "swarmd swarm join" to' in cli("node", "ls").err


def test_an_address_that_only_this_host_reaches_is_said_to_be_that(cli: Cli) -> None:
    own = {**node(), "ManagerStatus": {"Addr": "127.0.0.1:2377"}}
    tokens = {"JoinTokens": {"Worker": "SWMTKN-1-w", "Manager": "SWMTKN-1-m"}}
    of_own = f"GET /nodes/{node()['ID']}"
    cli.answers({"POST /swarm/init": node()["ID"], of_own: own, "GET /swarm": tokens})
    said = cli("swarm", "init", "--advertise-addr", "lo").out
    assert "Only this host reaches 127.0.0.1:2377." in said
    assert "--advertise-addr" in said


def test_an_address_that_cannot_be_chosen_is_to_be_given(cli: Cli) -> None:
    message = "could not choose an IP address to advertise since this system has multiple addresses"
    refusal = Answer({"message": message}, 400)
    cli.answers({"POST /swarm/init": refusal, "POST /swarm/join": refusal})
    for command in (["init"], ["join", "--token", "t", "10.0.0.1:2377"]):
        assert cli("swarm", *command).err.endswith(" - specify one with --advertise-addr\n")


def test_a_node_joins_and_says_as_what(cli: Cli) -> None:
    cli.answers({"POST /swarm/join": {}, "GET /info": {"Swarm": {"ControlAvailable": False}}})
    args = ("--token", "t", "--availability", "Drain", "--listen-addr", "eth0", "10.0.0.1:2377")
    assert cli("swarm", "join", *args).out == "This node joined a swarm as a worker.\n"
    assert cli.canned.bodies("POST /swarm/join") == [
        {
            "JoinToken": "t",
            "ListenAddr": "eth0:2377",
            "AdvertiseAddr": "",
            "DataPathAddr": "",
            "RemoteAddrs": ["10.0.0.1:2377"],
            "Availability": "drain",
        }
    ]
    assert cli("swarm", "join", "--availability", "x", "a").err == (
        'invalid availability "x", only active, pause and drain are supported\n'
    )


def test_a_refused_join_says_what_to_do(cli: Cli) -> None:
    for message, code, advice in (
        ("invalid join token", None, "'swarmd swarm join-token worker'"),
        ("10.0.0.1:2377 does not answer", ErrorCode.UNREACHABLE, "2377/tcp"),
    ):
        cli.answers({"POST /swarm/join": Answer({"message": message}, 503, code=code)})
        ran = cli("swarm", "join", "--token", "t", "10.0.0.1:2377")
        assert ran.code == 1
        assert ran.err.startswith(f"Error response from daemon: {message}\n")
        assert advice in ran.err


def test_a_join_token_is_shown_and_rotated(cli: Cli) -> None:
    swarm = {
        "Version": {"Index": 5},
        "Spec": {"Name": "default"},
        "JoinTokens": {"Worker": "W", "Manager": "M"},
    }
    cli.answers(
        {
            "GET /swarm": swarm,
            "POST /swarm/update": {},
            "GET /info": INFO,
            f"GET /nodes/{node()['ID']}": node(),
        }
    )
    assert cli("swarm", "join-token", "-q", "manager").out == "M\n"
    assert cli("swarm", "join-token", "--rotate", "worker").out == (
        "Successfully rotated worker join token.\n\n"
        "To add a worker to this swarm, run the following command:\n\n"
        "    swarmd swarm join --token W 10.0.0.1:2377\n\n"
    )
    assert cli.canned.queries("POST /swarm/update") == [
        {"version": "5", "rotateWorkerToken": "true"}
    ]


def test_a_swarm_is_left_and_updated(cli: Cli) -> None:
    swarm = {"Version": {"Index": 5}, "Spec": {"Name": "default", "Raft": {"ElectionTick": 10}}}
    cli.answers({"POST /swarm/leave": {}, "GET /swarm": swarm, "POST /swarm/update": {}})
    assert cli("swarm", "leave", "-f").out == "Node left the swarm.\n"
    assert cli.canned.queries("POST /swarm/leave") == [{"force": "1"}]
    assert cli("swarm", "update", "--max-snapshots", "2").out == "Swarm updated.\n"
    assert cli.canned.bodies("POST /swarm/update") == [
        {"Name": "default", "Raft": {"ElectionTick": 10, "KeepOldSnapshots": 2}}
    ]
    assert cli("swarm", "update").out.startswith("Usage: swarmd swarm update [OPTIONS]\n")


def test_settings_that_docker_has_not_are_labels_of_the_swarm(cli: Cli) -> None:
    swarm = {"Version": {"Index": 5}, "Spec": {"Name": "default", "Labels": {"a": "b"}}}
    cli.answers({"GET /swarm": swarm, "POST /swarm/update": {}, "GET /swarmd/problems": []})
    cli.answers({"GET /swarmd/versions": {"FeatureLevel": 12}})
    ran = cli("swarm", "update", "--managers", "3", "--manager-grace", "90s", "--encrypt-data")
    assert ran.out == "Swarm updated.\n"
    labels = {"a": "b", "swarmd.managers": "3", "swarmd.manager-grace": "1m30s"}
    labels["swarmd.encrypt-data"] = "yes"
    assert cli.canned.bodies("POST /swarm/update") == [{"Name": "default", "Labels": labels}]


PLAIN = {"Key": "encryption", "Title": "traffic is not encrypted", "Cause": "open 51820/udp"}


@pytest.mark.parametrize(
    ("level", "problems", "remedy"), [(12, [PLAIN], "51820/udp"), (11, [], "node upgrade")]
)
def test_encrypt_data_fails_while_traffic_stays_plain(cli, monkeypatch, level, problems, remedy):
    monkeypatch.setattr("swarmd.cli.commands.swarm.encryption._SWITCH_S", 0)
    swarm = {"Version": {"Index": 5}, "Spec": {"Name": "default", "Labels": {}}}
    cli.answers({"GET /swarm": swarm, "POST /swarm/update": {}, "GET /swarmd/problems": problems})
    cli.answers({"GET /swarmd/versions": {"FeatureLevel": level}})
    ran = cli("swarm", "update", "--encrypt-data")
    assert (ran.code, ran.out, remedy in ran.err) == (1, "", True)
    assert cli("swarm", "update", "--encrypt-data=false").code == 0


def test_the_ca_is_shown_and_rotated(cli: Cli) -> None:
    info = {"TrustRoot": "PEM\n", "CertIssuerPublicKey": "k", "CertIssuerSubject": "s"}
    swarm = {"Version": {"Index": 5}, "Spec": {"CAConfig": {"ForceRotate": 1}}, "TLSInfo": info}
    rotated = node(Description={"TLSInfo": info})
    old = node(Description={"TLSInfo": {**info, "CertIssuerPublicKey": "old"}})
    cli.answers(
        {
            "GET /swarm": swarm,
            "POST /swarm/update": {},
            "GET /nodes": [Answer([old]), Answer([rotated])],
        }
    )
    assert cli("swarm", "ca").out == "PEM\n"
    assert cli("swarm", "ca", "--rotate").out == (
        "  rotated TLS certificates: 0/1 nodes\n  rotated CA certificates: 0/1 nodes\n"
        "  rotated TLS certificates: 1/1 nodes\n  rotated CA certificates: 1/1 nodes\nPEM\n"
    )
    posted = cli.canned.bodies("POST /swarm/update")[0]["CAConfig"]
    assert posted == {"ForceRotate": 2, "SigningCACert": "", "SigningCAKey": ""}
    assert cli("swarm", "ca", "--cert-expiry", "2h").err == (
        "`--cert-expiry` flag requires the `--rotate` flag to update the CA\n"
    )


def test_a_rotation_says_for_whom_it_waits(cli: Cli) -> None:
    info = {"TrustRoot": "PEM\n", "CertIssuerPublicKey": "k", "CertIssuerSubject": "s"}
    old = {"TLSInfo": {**info, "CertIssuerPublicKey": "old"}, "Hostname": "attic"}
    nodes = [node(Description=old, Status={"State": "down"}), node(Description={"TLSInfo": info})]
    cli.answers(
        {
            "GET /swarm": {"Version": {"Index": 5}, "Spec": {}, "TLSInfo": info},
            "POST /swarm/update": {},
            "GET /nodes": [Answer(nodes), Answer(nodes[1:])],
        }
    )
    said = cli("swarm", "ca", "--rotate").out
    assert "  waits for: attic (down: start them). To restore their data" in said


def test_a_certificate_in_a_binary_format_is_refused_as_no_pem(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "ca.der").write_bytes(b"\x30\x82\x03")
    ran = cli("swarm", "ca", "--rotate", "--ca-cert", str(tmp_path / "ca.der"))
    assert "file contents must be in PEM format" in ran.err


SWARM = {"Version": {"Index": 5}, "Spec": {"EncryptionConfig": {"AutoLockManagers": True}}}


def test_the_unlock_key_is_shown_and_rotated(cli: Cli) -> None:
    cli.answers(
        {
            "GET /swarm": SWARM,
            "POST /swarm/update": {},
            "GET /swarm/unlockkey": {"UnlockKey": "SWMKEY-1-k"},
        }
    )
    assert cli("swarm", "unlock-key", "-q").out == "SWMKEY-1-k\n"
    assert cli("swarm", "unlock-key", "--rotate").out == (
        "Successfully rotated manager unlock key.\n"
        "To unlock a swarm manager after it restarts, run the `swarmd swarm unlock`\n"
        "command and provide the following key:\n\n    SWMKEY-1-k\n\n"
        "Remember to store this key in a password manager, since without it you\n"
        "will not be able to restart the manager.\n"
    )
    (update,) = (one for one in cli.canned.asked if one.line == "POST /swarm/update")
    assert update.query == {"version": "5", "rotateManagerUnlockKey": "true"}


def test_there_is_no_unlock_key_while_managers_are_not_locked(cli: Cli) -> None:
    cli.answers({"GET /swarm": {"Spec": {}}, "GET /swarm/unlockkey": {"UnlockKey": ""}})
    assert cli("swarm", "unlock-key").err == "no unlock key is set\n"
    rotated = cli("swarm", "unlock-key", "--rotate")
    assert (rotated.code, rotated.err) == (
        1,
        "cannot rotate because autolock is not turned on\n",
    )


def test_a_locked_manager_is_unlocked_with_the_first_line(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("SWMKEY-1-k\n"))
    for state, said in (
        ("inactive", "error: this node is not part of a swarm\n"),
        ("active", "error: swarm is not locked\n"),
    ):
        cli.answers({"GET /info": {"Swarm": {"LocalNodeState": state}}})
        assert cli("swarm", "unlock").err == said
    cli.answers({"GET /info": {"Swarm": {"LocalNodeState": "locked"}}, "POST /swarm/unlock": {}})
    assert cli("swarm", "unlock").code == 0
    assert cli.canned.bodies("POST /swarm/unlock") == [{"UnlockKey": "SWMKEY-1-k"}]
