"""Which data of Compose's containers goes where in a take-over, and what is refused."""

import json
from types import SimpleNamespace

import pytest

from swarmd.compose.project.data import Swarm
from swarmd.compose.project.take_over import Origin
from swarmd.deploy.take_over.switch import may_have_written
from swarmd.engine.compose import build_network_request, list_written_directories, parse_container
from swarmd.errors import PreconditionError
from swarmd.model.storage.take_over import Installation
from swarmd.ports.compose import ComposeContainer, ComposeMount
from swarmd.volumes.take_over.installation import group_by_start_order
from tests.unit.compose.helpers.labelled_swarm import LabelledSwarm


def make_container(
    service: str, *mounts: ComposeMount, number: int = 1, **fields: object
) -> ComposeContainer:
    name = f"{service}-{number}"
    return ComposeContainer(
        id=name, name=name, service=service, number=number, mounts=mounts, **fields
    )


def old(source: str, content: str = "files", **fields: bool) -> ComposeMount:
    return ComposeMount(source=source, target="/d", content=content, **fields)


def new(source: str, kind: str = "volume", **options: object) -> dict[str, object]:
    return {"Type": kind, "Source": source, "Target": "/d/", "VolumeOptions": options}


def make_spec(mount: object, replicas: int = 1) -> dict[str, object]:
    template = {"ContainerSpec": {"Mounts": [mount] if mount else []}}
    return {"Mode": {"Replicated": {"Replicas": replicas}}, "TaskTemplate": template}


def make_origin(*containers: ComposeContainer, **networks: tuple[str, ...]) -> Origin:
    return Origin("p", "n1", "h1", Installation(containers=containers, networks=networks))


def make_swarm(*volumes: str, writers: tuple[object, ...] = ()) -> Swarm:
    listed = {
        "Volumes": [{"Name": v, "NodeID": "n1", "State": "idle"} for v in volumes],
        "Writers": {"n1": writers},
    }
    return LabelledSwarm(
        services={}, nodes={"n1": {"Spec": {"Labels": {}}}}, volumes=lambda: listed
    )


def make_project(*mounts: object) -> SimpleNamespace:
    model = {"services": {"db": {"volumes": mounts}}, "volumes": {}}
    return SimpleNamespace(
        model=model, folder="/laptop", left_out=("debug",), place=lambda *_: None
    )


def plan(*pairs: tuple[ComposeMount, object], swarm: Swarm | None = None) -> list[str]:
    """Each pair is a service of its own."""
    origin = make_origin(*(make_container(f"s{n}", mount) for n, (mount, _) in enumerate(pairs)))
    specs = {f"p_s{n}": make_spec(mount) for n, (_, mount) in enumerate(pairs)}
    copies = origin.plan_copies(specs, swarm or make_swarm("rows"))
    return [f"{use.mount.source} {copy.volume} {copy.file_name}".strip() for use, copy in copies]


COPIED = {
    "a named volume": ([(old("rows"), new("rows"))], ["rows rows"]),
    "a part of one": ([(old("rows"), new("rows", Subpath="a"))], ["rows rows"]),
    "a renamed one": ([(old("rows"), new("v"))], ["rows v"]),
    "one that is only read": ([(old("rows", is_writable=False), new("rows"))], []),
    "one on NFS": ([(old("nfs", "other"), new("nfs"))], []),
    "an empty folder, for its owner": ([(old("/a", "empty"), new("v"))], ["/a v"]),
    "an empty one without a place": ([(old("/a", "empty"), None)], []),
    "a shared folder": ([(old("/a"), new("v"))] * 2, ["/a v"]),
    "nested folders": ([(old("/a/b"), new("v", Subpath="b")), (old("/a"), new("v"))], ["/a v"]),
    "an inner one that is no longer mounted": (
        [(old("/a/b"), None), (old("/a"), new("v"))],
        ["/a v"],
    ),
    "a file": ([(old("/a/f", "file"), new("v", Subpath="f"))], ["/a/f v f"]),
    "volumes_from": ([(old("x"), None), (old("x"), new("v"))], ["x v"]),
    "an absolute path": ([(old("/srv"), new("/srv/", "bind"))], []),
}
LOST = {
    "no mount": [(old("x"), None)],
    "a volume without a name": [(old("x"), new(""))],
    "another path": [(old("/a"), new("/b", "bind"))],
    "two folders for one volume": [(old("/a"), new("v")), (old("/b"), new("v"))],
    "a part of a new volume": [(old("/a"), new("v", Subpath="b"))],
    "a new volume on NFS": [(old("/a"), new("v", DriverConfig={"Options": {"type": "nfs"}}))],
    "a file for a directory": [(old("/a/f", "file"), new("v"))],
    "a renamed volume of a plugin": [(old("x", "other"), new("v"))],
}


@pytest.mark.parametrize("case", COPIED)
def test_each_source_is_copied_once_or_stays(case: str) -> None:
    assert plan(*COPIED[case][0]) == COPIED[case][1]


@pytest.mark.parametrize("case", LOST)
def test_data_without_a_destination_is_refused(case: str) -> None:
    with pytest.raises(PreconditionError, match="no task would have"):
        plan(*LOST[case])


def test_a_folder_that_the_node_does_not_find_does_not_start_empty() -> None:
    with pytest.raises(PreconditionError, match="/moved cannot be copied"):
        plan((old("/moved", "other"), new("v")))
    assert plan((old("/run/a.sock", "other"), new("/run/a.sock", "bind"))) == []


@pytest.mark.parametrize("gateway", ["fd00::1", "fd00::1/64"])
def test_a_network_comes_back_with_a_gateway_that_the_engine_accepts(gateway: str) -> None:
    pools = [{"Subnet": "10.0.0.0/24"}, {"Subnet": "fd00::/64", "Gateway": gateway}]
    request = json.loads(build_network_request(json.dumps({"IPAM": {"Config": pools}}).encode()))
    assert request["IPAM"]["Config"] == [pools[0], {**pools[1], "Gateway": "fd00::1"}]


@pytest.mark.parametrize("label", ["oneoff", "config-hash", "service"])
def test_only_labels_that_no_built_image_has_show_a_container_of_compose(label: str) -> None:
    inspected = {
        **dict.fromkeys(("Id", "Name", "Image"), "a"),
        "Config": {"Labels": {f"com.docker.compose.{label}": "True"}, "Hostname": "", "Image": ""},
        "HostConfig": {"RestartPolicy": {"Name": "", "MaximumRetryCount": 0}},
        "State": {"Running": True, "StartedAt": ""},
        "Mounts": None,
        "NetworkSettings": {"Networks": None},
    }
    assert (parse_container(json.dumps(inspected).encode()) is None) == (label == "service")


@pytest.mark.parametrize(
    ("mounts", "host_config", "is_kept"),
    [
        ([], {}, True),
        ([{"Type": "tmpfs", "Destination": "/data/"}], {}, False),
        ([], {"Tmpfs": {"/data": ""}}, False),
        ([], {"ReadonlyRootfs": True}, False),
    ],
)
def test_the_directory_of_redis_counts_as_a_volume(mounts, host_config, is_kept) -> None:
    config = {"Labels": {"com.docker.compose.config-hash": "1"}, "Hostname": "", "Image": "redis:8"}
    inspected = {
        **dict.fromkeys(("Id", "Name", "Image"), "a"),
        "Config": config | {"WorkingDir": "/data", "Cmd": ["redis-server"]},
        "HostConfig": {"RestartPolicy": {"Name": "", "MaximumRetryCount": 0}, **host_config},
        "State": {"Running": True, "StartedAt": ""},
        "Mounts": mounts,
        "NetworkSettings": {"Networks": None},
    }
    found = parse_container(json.dumps(inspected).encode()).mounts
    assert [(m.target, m.is_in_container) for m in found] == [("/data", True)] * is_kept


def test_only_lasting_files_outside_mounts_are_named() -> None:
    written = (
        "/app /app/db.sqlite /app/media /app/media/2026 /app/media/2026/a.png /state.json "
        "/var /var/www /var/www/html /var/www/html/up /var/www/html/up/a "
        "/tmp /tmp/a /run /run/a /var/cache /var/cache/nginx /usr /usr/sbin /usr/sbin/docker-init "
        "/opt /opt/__pycache__ /opt/__pycache__/a.pyc /opt/a.pid /srv /srv/rows /etc"
    )
    changes = [{"Path": path, "Kind": 1} for path in written.split()]
    changes.append({"Path": "/etc/default.conf", "Kind": 2})
    found = list_written_directories(json.dumps(changes).encode(), ["/srv/rows"])
    assert found == ("/", "/app", "/var/www/html")
    assert list_written_directories(b"null", []) == ()


def test_each_replica_needs_a_slot() -> None:
    origin = make_origin(*(make_container("db", old(f"x{n}"), number=n) for n in (10, 2)))
    mount = new("v{{.Task.Slot}}")
    copies = origin.plan_copies({"p_db": make_spec(mount, 2)}, make_swarm())
    assert {use.mount.source: copy.volume for use, copy in copies} == {"x2": "v1", "x10": "v2"}
    with pytest.raises(PreconditionError, match="add --scale db=2"):
        origin.plan_copies({"p_db": make_spec(mount)}, make_swarm())


def test_what_other_containers_depend_on_is_not_taken() -> None:
    writer = {"Name": "ftp", "Sources": ["/a/in"], "IsRunning": True}
    with pytest.raises(PreconditionError, match="ftp writes to /a too"):
        plan((old("/a"), new("v")), swarm=make_swarm(writers=(writer,)))
    origin = make_origin(front=("proxy",), back=())
    assert origin.plan_networks(["back", "new"]) == ["back"]
    with pytest.raises(PreconditionError, match="proxy would lose it"):
        origin.plan_networks(["front"])


@pytest.mark.parametrize(
    ("other", "refusal"),
    [
        (make_container("db", is_one_off=True, image_id="other"), ""),
        (make_container("db", is_one_off=True, is_running=True), "wait for its end"),
        (make_container("db", number=2, image_id="other"), "different images"),
        (make_container("debug", old("rows")), ""),
        (make_container("debug", old("own")), "--profile"),
        (make_container("debug", is_running=True), "--profile"),
        (make_container("orphan"), ""),
        (make_container("orphan", is_running=True), "--file"),
    ],
)
def test_a_container_needs_a_successor(other: ComposeContainer, refusal: str) -> None:
    origin = make_origin(make_container("db", old("rows")), other)
    if refusal:
        with pytest.raises(PreconditionError, match=refusal):
            origin.check_containers(make_project())
    else:
        origin.check_containers(make_project())


FOLDER = {"type": "bind", "source": "/laptop/data", "target": "/d"}


@pytest.mark.parametrize(
    ("mount", "written", "volume", "is_left"),
    [
        (old("/a"), FOLDER, "", True),
        (old("/a"), FOLDER, "p_dir.data", False),
        (old("/a", "empty"), FOLDER, "", False),
        (old("/a", is_writable=False), FOLDER, "", False),
        (old("/a"), {**FOLDER, "source": "/a"}, "", False),
        (old("x", is_anonymous=True), {}, "", True),
        (old("x", is_anonymous=True), {}, "p_at.db.d", False),
        (old("p_v"), {**FOLDER, "type": "volume", "source": "v"}, "p_v", False),
    ],
)
def test_what_a_plain_up_would_leave_behind(
    mount: ComposeMount, written: object, volume: str, *, is_left: bool
) -> None:
    origin = make_origin(make_container("db", mount))
    assert (
        len(origin.find_left_behind(make_project(written), make_swarm(volume), ["db"])) == is_left
    )


def test_a_read_only_folder_must_be_on_the_client() -> None:
    origin = make_origin(make_container("db", old("/certs")))
    origin = origin.apply_read_only(make_project({**FOLDER, "read_only": True}))
    origin.check_uploads(make_project(FOLDER), "/laptop/data".__eq__)
    with pytest.raises(PreconditionError, match="missing or empty here"):
        origin.check_uploads(make_project(FOLDER), lambda _: False)


def test_dependencies_start_first() -> None:
    needs = {"web": ("db", "gone"), "db": (), "a": ("b",), "b": ("a",)}
    groups = group_by_start_order([make_container(s, depends_on=on) for s, on in needs.items()])
    assert [[c.service for c in group] for group in groups] == [["db"], ["web"], ["a", "b"]]


@pytest.mark.parametrize(
    ("status", "mount", "expected"),
    [
        ({"State": "rejected"}, new("v"), False),
        ({"State": "failed", "Err": "starting container failed: no user"}, new("v"), False),
        ({"State": "failed", "Err": "task: non-zero exit (1)"}, new("v"), True),
        ({"State": "starting"}, new("/srv", "bind"), True),
        ({"State": "running"}, {**new("v"), "ReadOnly": True}, False),
    ],
)
def test_which_tasks_may_have_written(status: object, mount: object, *, expected: bool) -> None:
    assert (
        may_have_written({"Status": status, "Spec": make_spec(mount)["TaskTemplate"]}) is expected
    )
