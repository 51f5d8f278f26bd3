"""A Docker swarm moves in, out and in again under a client that writes.  Docker's `inspect` judges.

Its database is mirrored and moved before the hand-back.  The hand-back and the second take-over are
killed on their way, and run again.
"""

import base64

import pytest

from tests.real.install.helpers.docker_objects import list_differences
from tests.real.swarm_mode import BINARY_SECRET, HAND_BACK, PASSWORD, run_docker_swarm

pytestmark = pytest.mark.real

_ANONYMOUS = r"^service (shop_(archive|notes|shards|agent)|slow)/"
_NAMED_VOLUMES = rf"{_ANONYMOUS}Spec/TaskTemplate/ContainerSpec/Mounts/0/"
CHANGED_BY_MOVE = (
    _NAMED_VOLUMES,
    rf"{_ANONYMOUS}Spec/Labels/io.swarmd.project.adopted$",
    r"^service (shop_(db|archive|notes)|slow)/Spec/Labels/(swarmd.sticky|io.swarmd.kept-home)$",
    r"^service shop_notes/Spec/UpdateConfig/Order$",
    r"^node h./Spec/Labels/swarmd.home.",
    r"^secret greeting/Spec/Templating/",
    # swarmd has no stand-in for the engines' network `host`.
    r"^service on-host/(Endpoint/|Spec/TaskTemplate/Networks/0/Target)",
)
#: The services that are placed slot by slot are updated for that.
CHANGED_BY_RETURN = (
    _NAMED_VOLUMES,
    r"^service (shop_(db|archive|notes|shards|agent)|slow|idle)/(PreviousSpec|UpdateStatus)/",
)
#: The take-over's plan begins with these words.  A return to Docker prints its steps before them.
PLAN = "These move"
#: Killed at these steps, the take-over has stopped nothing, has stopped all, and has moved the swarm.
MOVE_STEPS = ("Reading the secrets", "Forming the swarm", "Starting the tasks")
RETURN_STEPS = (
    "Stopping swarmd's tasks",
    "Taking swarmd off the hosts",
    "Starting Docker's swarm",
    "Starting each task on the host with its data",
)
#: An empty table of iptables cannot be deleted by its programs.
LIST_KERNEL = """nft list tables | grep -Ev ' (filter|nat|mangle|raw)$'
(iptables-save; ip6tables-save) | grep ^-A | grep -Ev 'docker_gwbridge| 172.18.0.'
ip rule; ip -6 rule; ip -o link | cut -d: -f2; ls /run/netns
docker network ls --filter scope=local --format '{{.Name}}'; true"""
SEARCH_DISK = (
    'grep -rlsF -e "$0" -e "$1" -e "$2" /home /root /tmp /var/tmp /var/log /var/lib/swarmd*; true'
)


def read_kernel(host):
    """Without the interfaces of containers, whose names are random."""
    lines = host.run("sh", "-c", LIST_KERNEL).splitlines()
    return {line for line in lines if not line.startswith(" veth")}


def check_data(swarm, slots):
    swarm.await_rows()
    assert swarm.list_lost_rows() == {}
    assert swarm.read_slots() == slots
    assert swarm.list_runs() == ["job", "migrate"]
    secrets = swarm.run_in_tasks("shop_web", "base64", "/run/secrets/binary").values()
    assert {base64.b64decode(text) for text in secrets} == {BINARY_SECRET}
    greetings = swarm.run_in_tasks("plain", "cat", "/run/secrets/greeting")
    assert list(greetings.values()) == ["for plain"]
    assert "loner" in swarm.site.hosts[1].run("docker", "ps")
    assert swarm.manager.run("systemctl", "is-active", "dependent.service") == "active\n"


def check_secrecy(swarm):
    texts = (PASSWORD, base64.b64encode(PASSWORD.encode()).decode(), swarm.unlock_key)
    for host in (swarm.site.laptop, *swarm.site.hosts):
        assert host.run("sh", "-c", SEARCH_DISK, *texts) == ""
        assert not [line for line in host.read_journal() if any(text in line for text in texts)]
    assert "secret-reader" not in swarm.docker("image", "ls") + swarm.docker("ps", "--all")


def check_refusals(swarm):
    *without_h3, _ = swarm.take_over
    assert "Node h3 is missing from the command" in swarm.swarmd(*without_h3, "--yes", status=1)
    assert "not the unlock key" in swarm.swarmd(*swarm.take_over, "--yes", key="no", status=1)
    assert "add --yes" in swarm.swarmd(*swarm.take_over, status=1)
    assert "shop_db becomes sticky" in swarm.swarmd(*swarm.take_over, "--dry-run")
    assert swarm.manager.tried("test", "-e", "/usr/bin/swarmd")[0] == 1


def locate_db(swarm):
    (place,) = swarm.run_in_tasks("shop_db", "true")
    return place.split()[0]


def mirror_and_move_db(swarm):
    """Return its new host.  The data is in a pool there, and the former host has an old copy."""
    swarm.docker("node", "update", "--availability=active", "h3")
    swarm.swarmd("protect", "shop_db", "--yes", "--pool-size=2G")
    target = "h2" if locate_db(swarm) == "h1" else "h1"
    swarm.swarmd("volume", "move", "shop_db", target)
    swarm.await_rows()
    assert locate_db(swarm) == target
    return target


def hand_back(swarm, home):
    swarm.docker("config", "create", "later", "/etc/hostname")
    plan = swarm.swarmd(*HAND_BACK, "--dry-run")
    assert "added: config later" in plan
    assert f"shop_db starts on {home}." in plan
    for step in RETURN_STEPS:
        swarm.kill_at(step, *HAND_BACK)
    swarm.swarmd(*HAND_BACK)
    assert not swarm.is_swarmd()


@pytest.mark.timeout(2400)
def test_a_swarm_moves_in_out_and_in_again(tmp_path):
    with run_docker_swarm(tmp_path, "trixie", managers=3) as swarm:
        hosts = swarm.site.hosts
        swarm.docker("node", "update", "--availability=pause", "h3")
        before = swarm.inspect()
        slots = swarm.read_slots()
        kernels = list(map(read_kernel, hosts))
        check_refusals(swarm)

        swarm.swarmd(*swarm.take_over, "--yes")
        assert all("swarmd" in host.run("docker", "version") for host in hosts)
        assert list_differences(before, swarm.inspect(), CHANGED_BY_MOVE) == {}
        assert swarm.docker("swarm", "unlock-key", "--quiet").strip() == swarm.unlock_key
        check_data(swarm, slots)
        check_secrecy(swarm)

        home = mirror_and_move_db(swarm)
        hand_back(swarm, home)
        assert list_differences(before, swarm.inspect(), CHANGED_BY_RETURN) == {}
        check_data(swarm, slots)
        assert locate_db(swarm) == home
        task_id = swarm.docker("service", "ps", "-qf", "desired-state=running", "shop_db").strip()
        assert "Node.ID==" in swarm.docker("inspect", task_id), "it has outlasted its constraint"
        for host, kernel in zip(hosts, kernels, strict=True):
            assert read_kernel(host) - kernel == set()

        for step in MOVE_STEPS:
            swarm.kill_at(step, *swarm.take_over, "--yes", after=PLAN)
        swarm.swarmd(*swarm.take_over, "--yes")
        assert list_differences(before, swarm.inspect(), CHANGED_BY_MOVE + CHANGED_BY_RETURN) == {}
        swarm.docker("node", "update", "--availability=active", "h3")
        swarm.deploy("shop")
        swarm.replace_tasks("shop_db", "shop_archive", "shop_notes", "shop_shards", "shop_agent")
        check_data(swarm, slots)
        assert locate_db(swarm) == home
        assert swarm.inspect()["service shop_db"]["Spec"]["Labels"]["swarmd.sticky"] == "yes"
