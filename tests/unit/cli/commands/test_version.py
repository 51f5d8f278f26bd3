"""`swarmd version`, with and without a daemon and its engine."""

import json

from swarmd import __version__

CLIENT = f"Client: {__version__}\n"
SWARMD = {"ApiVersion": "1.47", "Components": [{"Name": "swarmd", "Version": "0.3.0"}]}


def test_all_versions_are_shown(cli):
    cli.answers({"GET /version": {**SWARMD, "Version": "28.5.2"}})
    assert cli("version") == (0, f"{CLIENT}Daemon: 0.3.0\nEngine: 28.5.2\nAPI:    1.47\n", "")


def test_an_engine_that_has_never_answered_is_unknown(cli):
    cli.answers({"GET /version": SWARMD})
    assert "Engine: unknown\n" in cli("version").out
    expected = {"Client": __version__, "Daemon": "0.3.0", "Engine": None, "API": "1.47"}
    assert json.loads(cli("version", "--json").out) == expected


def test_the_client_is_shown_without_a_daemon(cli, tmp_path):
    ran = cli("-H", f"unix://{tmp_path}/none", "version")
    assert (ran.code, ran.out) == (1, CLIENT)
    assert "Cannot connect" in ran.err


def test_a_plain_engine_does_not_pass_for_the_daemon(cli):
    cli.answers({"GET /version": {"Version": "28.5.2", "ApiVersion": "1.51"}})
    ran = cli("version")
    assert (ran.code, ran.out) == (1, CLIENT)
    assert "is not a swarmd daemon" in ran.err
