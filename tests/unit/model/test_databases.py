"""Which specs start a known database's server, and on which volume."""

import pytest

from swarmd.model.spec import (
    ContainerSpec,
    Mount,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    VolumeOptions,
)
from swarmd.model.storage.databases import find_database_volumes, share_database_files
from swarmd.model.storage.undeclared import has_undeclared_data

DATA = {"/var/lib/postgresql/data": "data"}
REDIS = {"/data": "data"}
MONGO = {"/data/db": "data"}


def make_spec(image, words, mounts, env=(), subpath="") -> ServiceSpec:
    options = VolumeOptions(subpath=subpath)
    volumes = tuple(
        Mount(source=source, target=target, volume_options=options)
        for target, source in mounts.items()
    )
    container = ContainerSpec(image=image, args=words, mounts=volumes, env=env)
    template = TaskSpec(force_update=0, container_spec=container)
    return ServiceSpec(name="db", labels={}, task_template=template, mode=ServiceMode())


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
        ("timescale/timescaledb-ha:pg17", (), {"/home/postgres/pgdata": "data"}, ("data",)),
        ("timescale/timescaledb-ha", ("patroni", "/p.yml"), {"/home/postgres/pgdata": "d"}, ()),
        ("mongodb/mongodb-community-server", ("--replSet", "rs0"), MONGO, ("data",)),
        ("postgres:18", (), {"/var/lib/postgresql/18/docker": "data"}, ("data",)),
        ("postgres:19", (), {"/var/lib/postgresql/19": "data"}, ("data",)),
        ("postgres:17", (), {"/var/lib/postgresql/18/docker": "next", **DATA}, ("data",)),
        ("postgres:18", (), {"/var/lib/postgresql/18/archive": "archive"}, ()),
        ("mongo", ("--dbpath=/own",), {"/own": "own", **MONGO}, ("own",)),
        ("mongo", ("--dbpath", "/data/db/{{.Task.Slot}}"), MONGO, ()),
        ("redis", ("--dir", "./"), REDIS, ("data",)),
        ("redis", ("sh",), REDIS, ()),
        ("mongo", ("sh", "-c", "test -e /data/db/ok || mongod --repair"), MONGO, ()),
        ("own", ("sh", "-c", "redis-server"), REDIS, ()),
    ],
)
def test_a_server_is_known_by_its_image_or_command(image, words, mounts, expected) -> None:
    assert find_database_volumes(make_spec(image, words, mounts)) == expected


@pytest.mark.parametrize(
    ("script", "is_known"),
    [
        ('redis-server --requirepass "$PASSWORD"', True),
        ('exec redis-server --requirepass "$(cat /run/secrets/password)" --save 60 1', True),
        ("chown redis /data && exec docker-entrypoint.sh redis-server --dir /data", True),
        ("set -e\nredis-server \\\n  --appendonly yes\n", True),
        ("redis-server --dir /data/$HOSTNAME", False),
        ('redis-server --dir "$FOLDER"', False),
        ("cd /data/$HOSTNAME; redis-server", False),
        ("redis-server --dbfilename $HOSTNAME.rdb", False),
        ("redis-server --save ''", False),
        ("redis-server /etc/redis.conf", False),
        ("redis-server --port 1 $OPTIONS", False),
        ("redis-cli --rdb /data/copy.rdb", False),
        ("echo redis-server", False),
        ("echo 'a; redis-server", False),
        ("", False),
    ],
)
def test_a_server_in_a_script_is_known_only_if_its_files_are(script: str, is_known: bool) -> None:
    spec = make_spec("redis", ("/bin/sh", "-ec", script), REDIS)
    assert bool(find_database_volumes(spec)) == is_known


@pytest.mark.parametrize(
    ("first", "second", "is_shared"),
    [
        ({}, {}, True),
        ({}, {"env": ("PGDATA=/home/postgres/pgdata/data/",)}, True),
        ({}, {"env": ("PGDATA=/home/postgres/pgdata/other",)}, False),
        ({"subpath": "a"}, {"subpath": "a"}, True),
        ({"subpath": "a"}, {"subpath": "b"}, False),
    ],
)
def test_two_servers_may_use_different_folders_of_a_volume(first, second, is_shared) -> None:
    mounts = {"/home/postgres/pgdata": "data"}
    specs = (make_spec("timescaledb-ha", (), mounts, **given) for given in (first, second))
    assert share_database_files(*specs) == is_shared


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
