"""A release's mirror, old copies, app and followed branch go on after an upgrade."""

import compileall

import pytest

from tests.real.pools import await_copies, cleaning_pools
from tests.real.record_data import NEW_HOME, OLD_HOME, DataSwarm, use_data
from tests.real.upgrading import upgrade_at_once, upgrade_with_mirrors
from tests.real.versions import LATEST, LEVEL_9, SOURCE, unpacked, upgraded_at_once

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

SERVICES = ("db", "files", "wiki_web", "site_web")
#: Version 0.4.0 has the oldest mirrors.  It is upgraded too if $SWARMD_TEST_FROM names it.
VERSIONS = [LATEST, LEVEL_9] if LEVEL_9 in upgraded_at_once() else [LATEST]


def describe(user: DataSwarm):
    """What no upgrade may change."""
    volumes = user.get("volumes")
    assert volumes["Missing"] == []
    return (
        [user.swarm.containers(name) for name in SERVICES],
        {(v["Hostname"], v["Name"], v["State"], v["HasLostWrites"]) for v in volumes["Volumes"]},
        [problem["Title"] for problem in user.get("problems") if problem["Kind"] == "lost-data"],
        user.run("secret reveal wiki_password"),
    )


@pytest.mark.parametrize("version", VERSIONS, ids=lambda folder: folder.name)
def test_all_of_it_goes_on(hosts, tmp_path, version):
    hosts.reset()
    code = unpacked(version / SOURCE, tmp_path / "release")
    assert compileall.compile_dir(code, quiet=1)
    for daemon in hosts.daemons.values():
        daemon.source = code
    with cleaning_pools(hosts), use_data(hosts, tmp_path) as user:
        before = describe(user)
        assert len(before[2]) == 1
        if version == LATEST:
            upgrade_with_mirrors(hosts, (NEW_HOME, OLD_HOME, 1))
        else:
            upgrade_at_once(hosts)
            await_copies(hosts, 1)
        assert describe(user) == before

        archive = tmp_path / "lost.tar"
        user.run(f"volume export --node {hosts.host(OLD_HOME)} db-1 {archive}")
        assert b"first\nlost\n" in archive.read_bytes()

        read_app = "tr '\\0' '\\n' </proc/1/environ | grep -E '^(PASSWORD|TITLE|RELEASE)=' | sort"
        variables = user.run_in_task("wiki_web", read_app)
        assert before[3].strip() in variables
        user.write_template(2)
        user.run(f"app upgrade wiki --catalogue=file://{tmp_path}/catalogue")
        assert user.run_in_task("wiki_web", read_app) == variables.replace("RELEASE=1", "RELEASE=2")

        user.deploy_commit(3)
        assert user.run_in_task("site_web", "echo $RELEASE") == "3\n"

        user.run_in_task("db", "echo second >>/data/rows")
        user.lose_host(NEW_HOME, OLD_HOME)
        assert user.run_in_task("db", "cat /data/rows") == "first\nsecond\n"
        assert user.run_in_task("files", "cat /data/rows") == "first\n"
