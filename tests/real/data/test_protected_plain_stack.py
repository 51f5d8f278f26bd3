"""A protected PostgreSQL of `docker stack deploy` has its rows, or `status` says where they are.

The tests are the steps of one story, through which a client goes on writing.  Three managers allow a
fail-over.  The rows and their mirror are on hosts 2 and 3.
"""

import contextlib
import json
import re
import signal
import time
from datetime import datetime

import psutil
import pytest

from tests.advice import find_commands
from tests.real.data.helpers.ledger import PUBLISHED, check_death_of_home, keep_ledger
from tests.real.data.helpers.plain_stack import IMAGE, ROWS, Database
from tests.real.pools import await_copies, boot, cleaning_pools, run_on
from tests.real.record_projects import create_images, name_image
from tests.real.s3 import KEYS, Keys, serve_bucket
from tests.real.swarm import BRIEFLY, SLEEP
from tests.real.task_routes import route_to_tasks

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

_POOL_HOSTS = (2, 3)
_GROWN_POOL_BYTES = 1536 << 20
_NEW_KEYS = Keys("swarmd-tests-2", "not-a-real-secret-either")
_FAILOVER_S = 180
#: Changes that are under ten seconds apart form one revision, and are undone together.
_REVISION_WINDOW_S = 11
#: `status` gives whole seconds, and a write takes a moment.
_SLACK_S = 2


@pytest.fixture(scope="module")
def bucket():
    """Holds the S3 server, so that a test can replace it."""
    with contextlib.ExitStack() as server:
        yield server


@pytest.fixture(scope="module")
def database(hosts, bucket, tmp_path_factory):
    """Beside it runs `app_web`, which has no data."""
    folder = tmp_path_factory.mktemp("protected")
    hosts.reset()
    hosts.form(managers=3)
    with cleaning_pools(hosts):
        for number in _POOL_HOSTS:  # the default size is too much for hosts on one disk
            run_on(hosts, number, "swarmd volume pool create --size 1G")
        create_images(hosts, folder, {name_image(n): f"ENV RELEASE={n}" for n in (1, 2)})
        database = Database(hosts, folder)
        database.create(db=PUBLISHED, web={"image": name_image(1), "command": SLEEP[1:]})
        location = bucket.enter_context(serve_bucket(hosts, folder, KEYS))
        assert "another host starts db" in database.protect(location, KEYS)
        yield database


@pytest.fixture(scope="module")
def ledger(database):
    with keep_ledger(database) as ledger:
        yield ledger


def run(database, *argv):
    """Return both streams of a command that must succeed, once no operation is in its way."""

    def attempt():
        done = database.swarmd(*argv)
        return None if done.returncode and "has not ended yet" in done.stderr else done

    done = database.swarm.awaited("the swarm's own operation has ended", attempt)
    printed = done.stdout + done.stderr
    print(f"$ swarmd {' '.join(argv)}\n{printed}")  # noqa: T201 - pytest shows it after a failure
    assert done.returncode == 0, printed + database.swarm.logs()
    return printed


def await_status(database, words):
    database.swarm.eventually(
        f"`status` says: {words}",
        lambda: words in " ".join(database.swarmd("status").stdout.split()),
    )


def await_protection(database):
    """Wait until the home may die, and note which host that is."""

    def could_fail_over():
        explanation = database.swarmd("service", "explain", "app_db").stdout
        return (
            "fails over once" in explanation
            and "could not fail over" not in explanation
            and "another host starts db" in database.swarmd("protect", "--dry-run", "app").stdout
        )

    database.swarm.eventually("it could fail over", could_fail_over, _FAILOVER_S)
    await_copies(database.swarm, 1)
    database.home, _ = database.count_rows()


def check_rows(database, ledger):
    """The database serves, and has each row that it has confirmed."""
    database.home, rows = database.count_rows()
    assert rows == ROWS
    ledger.await_row()
    assert ledger.list_missing(time.perf_counter()) == set()


def accept_reported_loss(database, ledger):
    """Each confirmed row that is missing must lie in the span that `status` reports."""
    await_status(database, "swarmd volume accept-loss app_db.1")
    status = database.swarmd("status", "--json").stdout
    (span,) = re.findall(
        r"lacks its writes from (\S+Z) to \S+Z.*?until\s+(\S+Z)", status, re.DOTALL
    )
    offset = time.time() - time.perf_counter()  # noqa: TID251 - the hosts share this clock
    start, end = (datetime.fromisoformat(text).timestamp() - offset for text in span)
    reported = ledger.list_confirmed(end + _SLACK_S) - ledger.list_confirmed(start - _SLACK_S)
    missing = ledger.list_missing(time.perf_counter())
    assert missing <= reported, status
    run(database, "volume", "accept-loss", "app_db.1")
    ledger.forget(missing)


def list_pooled_volumes(database):
    shown = run_on(database.swarm, database.home, "swarmd volume pool show")
    return shown.partition("Volumes: ")[2].splitlines()[0].split(", ")


def test_its_file_deploys_again_without_a_new_task(database):
    swarm = database.swarm
    running = swarm.settled("app_db", 1)
    database.deploy()
    await_protection(database)
    assert swarm.settled("app_db", 1) == running


def test_its_pool_grows_under_writes_and_cannot_be_removed(database, ledger):
    swarm = database.swarm
    assert "has no pool" in run_on(swarm, 1, "swarmd volume pool show", 1)
    assert "at least 1GiB" in run_on(swarm, 1, "swarmd volume pool create --size 10M", 1)
    assert "has a pool already" in run_on(swarm, 2, "swarmd volume pool create --size 1G", 1)
    for host in map(swarm.host, _POOL_HOSTS):
        run(database, "volume", "pool", "grow", host, f"--size={_GROWN_POOL_BYTES}")
        file = (swarm.lab.host_folder(host) / "docker/volumes-pool.img").stat()
        assert file.st_size == _GROWN_POOL_BYTES
        assert file.st_blocks * 512 >= file.st_size, "it is not sparse"
    check_rows(database, ledger)
    assert "app_data" in list_pooled_volumes(database)
    assert "has volume app_data" in run_on(swarm, database.home, "swarmd volume pool rm", 1)
    listed = run(database, "volume", "ls", "--format={{.Name}} {{.Size}}")
    assert re.search(r"(?m)^app_data .*MiB", listed)


def test_it_has_its_rows_after_a_reboot(database, ledger):
    await_protection(database)
    database.shut_down_home()
    database.await_home_down()
    boot(database.swarm, database.home)
    check_rows(database, ledger)
    await_status(database, "Nothing is wrong")


def test_it_moves_to_its_mirror_and_an_unmounted_pool_gives_no_empty_volume(database, ledger):
    swarm = database.swarm
    await_protection(database)
    former = database.home
    run(database, "volume", "move", "app_db.1")
    pool = f"{swarm.lab.host_folder(swarm.host(former))}/docker/volumes-pool"
    swarm.lab.run(swarm.host(former), ["umount", "--lazy", pool])
    run_on(swarm, former, "! docker run --rm -v app_data:/data busybox true")
    await_status(database, f"mount {pool}")
    swarm.lab.run(swarm.host(former), ["mount", pool])
    check_rows(database, ledger)
    assert database.home != former


def test_a_backup_stops_nothing_and_goes_on_with_new_keys(database, bucket):
    swarm = database.swarm
    containers = swarm.containers("app_db")
    assert "(snapshot)" in run(database, "volume", "backup", "app_db")
    assert "can be restored" in run(database, "volume", "restore", "--trial", "app_db.1")

    bucket.close()
    location = bucket.enter_context(serve_bucket(swarm, database.folder, _NEW_KEYS))
    assert "swarmd protect --backup-to" in run_on(swarm, 1, "swarmd volume backup app_db", 1)
    assert "The swarm has the new keys" in database.protect(location, _NEW_KEYS)
    run(database, "volume", "backup", "app_db")
    (file,) = database.folder.glob("swarmd/backups-*.env")
    listing = f"restic --no-cache --no-lock --repo {location}/swarm snapshots --json"
    assert json.loads(run_on(swarm, 1, f"set -a; . {file}; {listing}"))
    assert swarm.containers("app_db") == containers


def test_a_dump_is_loaded_into_a_pooled_volume_that_has_the_images_owner(database):
    """The engine fills the new, empty volume from the image, and must not leave it to root."""
    swarm = database.swarm
    create = ("service", "create", "--name=owned", "--no-resolve-image", BRIEFLY)
    mount = "--mount=type=volume,source=owned,target=/var/lib/postgresql/data"
    flags = ("--sticky", "--mirror=1h", "--user=postgres", "--init", "--entrypoint=sleep", mount)
    dump = ("--backup-command=echo row", "--restore-command=dd of=/var/lib/postgresql/data/row")
    run(database, *create, *flags, *dump, IMAGE, "1d")
    try:
        run(database, "volume", "backup", "owned")
        run(database, "volume", "restore", "owned.1")
        (task,) = swarm.settled("owned", 1)
        stat = "docker run --rm -v owned:/d busybox stat -c %u /d /d/row"
        folder_owner, file_owner = run_on(swarm, task.place, stat).split()
        assert folder_owner == file_owner != "0"
    finally:
        run(database, "service", "rm", "owned")


def test_a_release_is_undone_with_its_data_and_so_is_the_undo(database, ledger):
    swarm = database.swarm

    def read_release():
        (task,) = swarm.settled("app_web", 1)
        script = "echo $RELEASE"
        return swarm.engine_docker(
            task.place, "exec", task.container_id, "sh", "-c", script
        ).strip()

    update = f"swarmd service update --quiet --no-resolve-image {BRIEFLY}"
    undo = "swarmd stack rollback --with-data --no-resolve-image app"
    time.sleep(_REVISION_WINDOW_S)
    released_at = time.perf_counter()
    run_on(swarm, 1, f"{update} --image {name_image(2)} app_web")
    assert read_release() == "2"
    ledger.await_row()

    assert "all that was written to app_db since" in run_on(swarm, 1, f"{undo} </dev/null", 1)
    undone_at = time.perf_counter()
    printed = run_on(swarm, 1, f"{undo} --yes")
    ledger.await_row()
    assert read_release() == "1"
    assert ledger.list_missing(released_at) == set()
    assert ledger.list_missing(undone_at), "the writes since the release are still there"

    (way_back,) = find_commands(printed.partition("To undo this")[2])
    run_on(swarm, 1, f"{way_back} --no-resolve-image --yes")
    ledger.await_row()
    assert read_release() == "2"
    assert ledger.list_missing(undone_at) == set()
    ledger.forget(ledger.list_missing(time.perf_counter()))  # those between the two undos


def test_it_fails_over_as_forecast_and_the_dead_host_returns_with_its_copy(database, ledger):
    swarm = database.swarm
    await_protection(database)
    old = database.home
    check_death_of_home(database, ledger)
    boot(swarm, old)
    listing = ("volume", "ls", "--no-size", "--format={{.Name}} {{.Node}} {{.State}}")
    old_copy = f"app_data {swarm.host(old)} old copy, has lost writes\n"
    swarm.eventually("its copy is listed", lambda: old_copy in database.swarmd(*listing).stdout)

    containers = swarm.containers("app_db")
    export = f"swarmd volume export --node {swarm.host(old)} app_data -"
    assert "PG_VERSION" in run_on(swarm, 1, f"{export} | tar -t")
    assert swarm.containers("app_db") == containers
    accept_reported_loss(database, ledger)


def test_the_kernel_fences_it_when_the_lease_of_a_hung_swarmd_ends(database, ledger):
    swarm = database.swarm
    copied_at = time.perf_counter()
    await_protection(database)
    old = database.home
    (container,) = swarm.containers("app_db")
    form = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}"
    address = swarm.engine_docker(old, "inspect", form, container).split()[0]
    route_to_tasks(swarm.lab, swarm.host(old), address)

    def is_reachable():
        probe = f"timeout 5 bash -c ': </dev/tcp/{address}/5432' && echo open; true"
        return "open" in swarm.lab.run(swarm.host(old), ["bash", "-c", probe])

    assert is_reachable()
    daemon = psutil.Process(swarm.daemons[old].pid())
    daemon.send_signal(signal.SIGSTOP)
    try:
        swarm.eventually("it runs elsewhere", database.runs_elsewhere, _FAILOVER_S)
        assert container in swarm.containers("app_db", [old]), "nothing could stop it"
        assert not is_reachable()
    finally:
        daemon.send_signal(signal.SIGCONT)
    swarm.eventually("the old task has stopped", lambda: not swarm.containers("app_db", [old]))
    ledger.await_row()
    assert ledger.list_missing(copied_at) == set()
    accept_reported_loss(database, ledger)


def test_without_its_protection_it_leaves_the_pool(database, ledger):
    check_rows(database, ledger)
    run(database, "protect", "--off", "--yes", "app")
    run(database, "volume", "move", "app_db.1", database.swarm.host(database.home))
    check_rows(database, ledger)
    assert "app_data" not in list_pooled_volumes(database)
