"""A swarm that was Docker's is protected and changed, goes back, and moves in again."""

import pytest

from tests.real.install.helpers.bucket import serve_bucket
from tests.real.swarm_mode import HAND_BACK, run_docker_swarm

pytestmark = pytest.mark.real


def locate_db(swarm):
    (place,) = swarm.run_in_tasks("shop_db", "true")
    return place.split()[0]


def move_db(swarm, target):
    swarm.swarmd("volume", "move", "shop_db", target)
    swarm.await_rows()
    assert locate_db(swarm) == target
    assert swarm.list_lost_rows() == {}


def check_older_image_is_refused(swarm):
    newer = (
        "echo 'FROM busybox\nLABEL release=2' | DOCKER_BUILDKIT=0 docker build --tag busybox:2 -"
    )
    swarm.site.on_each(lambda host: host.run("sh", "-c", newer))
    swarm.docker("service", "update", "--quiet", "--no-resolve-image", "--image=busybox:2", "slow")
    assert "run `swarmd service rm slow`" in swarm.swarmd(*HAND_BACK, status=1)
    swarm.swarmd("service", "rm", "slow")


@pytest.mark.timeout(2400)
def test_moved_and_mirrored_data_goes_back_and_no_old_copy_returns(tmp_path):
    with run_docker_swarm(tmp_path, "trixie", managers=1) as swarm:
        bucket = serve_bucket(swarm.site)
        protect = ("protect", "shop", "--yes", "--pool-size=2G", "--backup-to")
        first = locate_db(swarm)
        second = next(host.name for host in swarm.site.hosts if host.name != first)
        swarm.swarmd(*swarm.take_over, "--yes")
        swarm.swarmd(*protect, f"{bucket}/first")
        move_db(swarm, second)
        check_older_image_is_refused(swarm)

        plan = swarm.swarmd(*HAND_BACK)
        assert f"shop_db starts on {second}." in plan
        assert "slow was removed, so it returns with 0 replicas" in plan
        swarm.await_rows()
        assert locate_db(swarm) == second
        assert swarm.list_lost_rows() == {}

        swarm.swarmd(*swarm.take_over, "--yes")
        swarm.await_rows()
        assert locate_db(swarm) == second
        swarm.swarmd(*protect, f"{bucket}/second")
        move_db(swarm, first)
