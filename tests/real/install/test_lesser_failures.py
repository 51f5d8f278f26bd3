"""A host with systemd stutters, hangs and loses its pool, with and without a fail-over."""

import subprocess
from functools import partial

import pytest

from tests.real.two_ledgers import POOL, run_trial

pytestmark = pytest.mark.real


@pytest.fixture
def trial(tmp_path):
    with run_trial(tmp_path) as trial:
        try:
            yield trial
        finally:
            trial.home.tried("fsfreeze", "--unfreeze", POOL)
            subprocess.run(["chattr", "-i", f"{trial.home.root}{POOL}.img"], check=False)


@pytest.mark.timeout(2400)
def test_no_lesser_failure_is_worse_with_a_failover(trial):
    leader = f"ip saddr {trial.leader.address}"
    trial.check_survives("a cut of 5 s", lambda: trial.drop("iif host0", 5), 20)
    trial.check_survives("no link to the leader", lambda: trial.drop(leader, 60), 15)
    trial.check_survives("a hang", lambda: trial.signal("STOP"), 45)
    trial.check_survives("a crash", lambda: trial.signal("KILL"), 30)
    trial.check_survives("a stop of 35 s", lambda: trial.stop_for(35), 20)
    assert trial.list_lost_rows() == set()

    trial.check_fails_over("a frozen pool", partial(trial.home.run, "fsfreeze", "--freeze", POOL))
    trial.home.run("fsfreeze", "--unfreeze", POOL)
    trial.bring_home("guarded")
    make_immutable = ["chattr", "+i", f"{trial.home.root}{POOL}.img"]
    trial.check_fails_over("write errors", partial(subprocess.run, make_immutable, check=True))
