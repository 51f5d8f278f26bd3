"""Hosts with systemd reboot, die and lose power together, with and without a fail-over."""

import time

import pytest

from tests.real.two_ledgers import Trial, run_trial

pytestmark = pytest.mark.real

#: What three hosts on a busy machine may add.  The simulator holds the exact limits.
LOAD_S = 12
SLOW_RESTART = "/run/systemd/system/swarmd.service.d/slow.conf"


@pytest.mark.timeout(2400)
def test_no_lost_host_is_worse_with_a_failover(tmp_path):
    with run_trial(tmp_path) as trial:
        check_reboot(trial)
        check_names_after_crash(trial)
        trial.bring_home()
        check_blackout(trial)
        check_silent_death(trial)


def check_reboot(trial: Trial) -> None:
    trial.await_protection()
    began = time.perf_counter()
    trial.home.reboot()
    assert max(trial.measure_outages("a reboot", began).values()) <= 10 + LOAD_S
    assert trial.home not in map(trial.find_host, trial.clients)
    assert trial.list_lost_rows() == set()


def check_names_after_crash(trial: Trial) -> None:
    site = trial.site
    home = trial.home
    site.swarmd("network", "create", "--driver=overlay", "back")
    create = ("service", "create", "--quiet", "--no-resolve-image", "--name=asker", "--init")
    place = ("--network=back", "--constraint=node.hostname==h2")
    site.swarmd(*create, *place, "busybox", "sleep", "3600")
    container = home.run("docker", "ps", "--quiet", "--filter=name=asker").strip()
    home.run("mkdir", "-p", SLOW_RESTART.rpartition("/")[0])
    home.run("tee", SLOW_RESTART, data=b"[Service]\nRestartSec=600\n")
    home.run("systemctl", "daemon-reload")
    lookup = ("docker", "exec", container, "nslookup", "-type=a", "tasks.asker.")
    home.eventually("the daemon knows the name", lambda: "Name:" in home.tried(*lookup)[1])
    time.sleep(3)  # it saves its names at most once a second
    trial.signal("KILL")
    home.eventually("the name resolves", lambda: "Name:" in home.tried(*lookup)[1], 15)
    assert home.tried("systemctl", "is-active", "swarmd")[0]
    home.run("rm", SLOW_RESTART)
    home.run("systemctl", "daemon-reload")
    home.run("systemctl", "restart", "swarmd")
    home.eventually("the standby ends", lambda: "swarmd-resolver" not in home.list_helpers())
    assert "Name:" in home.run(*lookup)


def check_blackout(trial: Trial) -> None:
    """The other hosts go first, and the home returns last."""
    trial.await_protection()
    home = trial.home
    others = (trial.leader, trial.entrance)
    began = time.perf_counter()
    for host in others:
        host.fail()
    home.eventually(
        "the last manager says what has stopped",
        lambda: "guarded.1" in home.tried("swarmd", "status")[1],
    )
    home.fail()
    for host in others:
        host.power_on()
    trial.site.laptop.eventually(
        "the home is down", lambda: "h2 is down" in trial.site.try_swarmd("status")[1], 120
    )
    time.sleep(40)  # longer than the usual delay
    home.power_on()
    trial.await_rows(180)
    trial.measure_outages("a blackout", began)
    assert (trial.find_host() is home, trial.list_lost_rows()) == (True, set())


def check_silent_death(trial: Trial) -> None:
    trial.await_protection()
    client = trial.clients["guarded"]
    began = time.perf_counter()
    trial.home.run("ip", "link", "set", "host0", "down")
    trial.home.fail()
    time.sleep(5)
    trial.await_rows(90, "guarded")
    assert trial.measure_outages("a silent death", began)["guarded"] <= 45 + LOAD_S
    lost = [client.confirmed[row] for row in trial.list_lost_rows()]
    assert all(at > began - 12 for at in lost), "more than two intervals"
