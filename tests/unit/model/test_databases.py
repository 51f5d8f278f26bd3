"""Which specs start a known database's server, and on which volume."""

import pytest

from swarmd.model.spec import ContainerSpec, Mount, ServiceMode, ServiceSpec, TaskSpec
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.undeclared import has_undeclared_data

DATA = {"/var/lib/postgresql/data": "data"}


@pytest.mark.parametrize(
    ("image", "words", "mounts", "expected"),
    [
        ("postgres:16", (), DATA, ("data",)),
        ("example.org:5000/library/postgres@sha256:0", ("-c", "fsync=on"), DATA, ("data",)),
        ("postgres:18", (), {"/var/lib/postgresql/": "data"}, ("data",)),
        ("own:1", ("docker-entrypoint.sh", "/usr/bin/postgres"), DATA, ("data",)),
        ("postgres", (), {"/var/lib/postgresql": "home", **DATA}, ("data",)),
        ("postgres", (), {"/var/lib/postgresql/archive": "archive"}, ()),
        ("postgres", (), {"/var/lib/postgresql/data": "data-{{.Task.Slot}}"}, ()),
        ("postgres", ("", "psql"), DATA, ()),
        ("postgres-exporter", (), DATA, ()),
        ("redis:8", (), {"/data": "data", "/data/certs": "certs"}, ("data",)),
        ("mariadb", (), {"/var/lib/mysql": "data"}, ("data",)),
        ("nginx", (), {"/data": "data"}, ()),
    ],
)
def test_a_server_is_known_by_its_image_or_command(image, words, mounts, expected) -> None:
    volumes = tuple(Mount(source=source, target=target) for target, source in mounts.items())
    container = ContainerSpec(image=image, args=words, mounts=volumes)
    template = TaskSpec(force_update=0, container_spec=container)
    spec = ServiceSpec(name="db", labels={}, task_template=template, mode=ServiceMode())
    assert find_database_volumes(spec) == expected


@pytest.mark.parametrize(
    ("image", "entrypoint", "command", "expected"),
    [
        ("redis", (), (), True),
        ("mirror.test:5000/library/redis:8@sha256:0", (), ("--appendonly", "yes"), True),
        ("valkey/valkey", ("tini", "--", "docker-entrypoint.sh"), ("valkey-server",), True),
        ("redis", (), ("/etc/redis.conf",), True),
        ("redis", ("sh", "-c"), ("redis-server --requirepass $P",), True),
        ("redis", (), ("--save", "", "--appendonly", "yes"), True),
        ("redis", (), ("redis-server", "--save", ""), False),
        ("redis", (), ("redis-cli", "ping"), False),
        ("redis", ("redis-cli",), ("-h", "redis"), False),
        ("redis", (), ("redis-server", "/s.conf", "--sentinel"), False),
        ("bitnami/redis", (), (), False),
        ("redis-exporter", (), (), False),
    ],
)
def test_a_store_without_a_volume_is_known(image, entrypoint, command, expected) -> None:
    assert has_undeclared_data(image, entrypoint, command) == expected
