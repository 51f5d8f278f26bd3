"""Tells whether a spec starts the server of a known database, and on which volumes."""

import posixpath
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from swarmd.lib.memo import Memo
from swarmd.model.names import STACK_IMAGE_LABEL, image_basename
from swarmd.model.spec import ContainerSpec, Mount, ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.writers import is_within

_IMAGE_ID = re.compile("(sha256:)?[0-9a-f]{64}")
_POSTGRES_DIRECTORY = "/var/lib/postgresql/data"


class _Database(NamedTuple):
    """How to recognise the server of one kind of database."""

    programs: tuple[str, ...]
    #: where its usual images keep the files
    directories: tuple[str, ...]
    #: the names of those images
    images: tuple[str, ...]


_DATABASES = (
    _Database(
        programs=("postgres",),
        directories=(_POSTGRES_DIRECTORY, "/bitnami/postgresql/data", "/home/postgres/pgdata/data"),
        images=(
            "postgres",
            "postgresql",
            "postgis",
            "pgvector",
            "pgvecto-rs",
            "timescaledb",
            "timescaledb-ha",
        ),
    ),
    _Database(
        programs=("mysqld", "mariadbd"),
        directories=("/var/lib/mysql", "/bitnami/mysql/data", "/bitnami/mariadb/data"),
        images=("mysql", "mysql-server", "mariadb", "percona", "percona-server"),
    ),
    _Database(
        programs=("mongod",),
        directories=("/data/db", "/bitnami/mongodb/data"),
        images=(
            "mongo",
            "mongodb",
            "mongodb-community-server",
            "mongodb-enterprise-server",
            "percona-server-mongodb",
        ),
    ),
    _Database(
        programs=("redis-server", "valkey-server"),
        directories=("/data", "/bitnami/redis/data", "/bitnami/valkey/data"),
        images=("redis", "valkey"),
    ),
)
#: The images and programs of servers that write their `VOLUME` unasked, but mostly serve as caches.
_CACHES = ("redis", "redis-server", "valkey", "valkey-server", "keydb", "dragonfly", "varnish")
_PERSISTENCE = re.compile(r"""--appendonly[ =]["']?yes|--save[ =]["']?[1-9]""")
#: A server's first argument names such a file, unless it is an option.
_CONFIGURATION_FILE = re.compile(
    r"""\.conf\b|--include\b|--flagfile\b|(redis|valkey|keydb)-server\s+["']?[\w/.$]"""
)
#: The images of other servers whose replicas form a cluster, and each need files of their own.
_CLUSTERED = (
    *("cassandra", "clickhouse", "clickhouse-server", "cockroach", "consul", "couchdb"),
    *("cp-kafka", "cp-zookeeper", "elasticsearch", "etcd", "influxdb", "kafka", "minio", "nats"),
    *("neo4j", "opensearch", "prometheus", "rabbitmq", "redpanda", "scylla", "vault", "zookeeper"),
)
#: From version 18 on, PostgreSQL's image keeps the files in `docker` below this folder.
_VERSION_FOLDER = re.compile(r"/var/lib/postgresql/(1[89]|[2-9]\d)(?=(/docker)?$)")
_DIRECTORY_OPTIONS = ("-D", "--datadir", "--dbpath", "--dir")
_SHELLS = ("sh", "ash", "bash", "dash")
#: If a script has one of these, the server may keep other files than the usual ones, or none, or
#: the program may run for a single job.
_UNUSUAL_SCRIPT = re.compile(
    r"\bcd\s|PGDATA|data.directory|config.file|\.conf\b|\.cnf\b|--config|--defaults|\s-f\s"
    r"|`|--(initialize|bootstrap|repair|single|sentinel|version|help)"
    r"|--(dbfilename|append\w+name)|--save\s+\\?(''|\"\\?\")"
)


@Memo
def find_database_volumes(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the sources of the mounts that hold the files of a server which the spec starts.

    A path with a template is left out, since each replica may have its own.  The result is empty if
    the spec runs another program of the image, such as a client or a dump.
    """
    return tuple(source for source, _ in locate_database_files(spec))


def share_database_files(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Whether both start a server on the same files.  Two folders of one volume are different."""
    if set(find_database_volumes(first)).isdisjoint(find_database_volumes(second)):
        return False
    return any(
        source == other_source and (is_within(path, other_path) or is_within(other_path, path))
        for source, path in locate_database_files(first)
        for other_source, other_path in locate_database_files(second)
    )


def keeps_own_files(spec: ServiceSpec) -> bool:
    """Whether the spec runs a known server whose replicas must not share a volume."""
    return bool(find_database_volumes(spec)) or _get_image_name(spec) in _CLUSTERED


def is_cache(spec: ServiceSpec) -> bool:
    """Whether the spec runs a known cache, and its command does not ask it to keep its data.

    A configuration file may ask for that, so a server with one is no cache.
    """
    container = spec.task_template.container_spec
    if container is None:
        return False
    words = [*container.command, *container.args]
    names = {_get_image_name(spec), _get_program(_drop_entry_point(words))}
    line = " ".join(words)
    may_keep_data = _PERSISTENCE.search(line) or _CONFIGURATION_FILE.search(line)
    return not names.isdisjoint(_CACHES) and not may_keep_data


def _get_image_name(spec: ServiceSpec) -> str:
    # After a take-over, or `up` of a local image, the spec may have only the image's id.
    is_id = _IMAGE_ID.fullmatch(spec.image)
    return image_basename(spec.labels.get(STACK_IMAGE_LABEL, "") if is_id else spec.image)


def list_database_directories(spec: ServiceSpec) -> Sequence[str]:
    """Return where the spec's server may keep its files, or nothing if it is not a known one."""
    container = spec.task_template.container_spec
    if container is None:
        return ()
    image = _get_image_name(spec)
    command = _drop_entry_point([*container.command, *container.args])
    for programs, directories, images in _DATABASES:
        is_script = image in images and _get_program(command) in _SHELLS
        words = _read_script(command) if is_script else command
        program = _get_program(words)
        runs_default_command = image in images and not program and not is_script
        if program not in programs and not runs_default_command:
            continue
        from_options = _list_option_directories(words)
        # A relative path is ignored, because it may be the usual directory.  In a script it counts,
        # because it may be a variable that names another directory.
        if from_options and (is_script or from_options[0].startswith("/")):
            return from_options
        from_variable = _list_variables(container, "PGDATA")
        return from_variable or _list_version_directories(spec, directories) or directories
    return ()


def locate_database_files(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    """Yield each data directory as (source of the innermost writable mount, path in it)."""
    mounts = {posixpath.normpath(mount.target): mount for mount in list_data_mounts(spec)}
    for directory in list_database_directories(spec):
        enclosing_targets = [target for target in mounts if is_within(directory, target)]
        if not enclosing_targets:
            continue
        target = max(enclosing_targets, key=len)
        source = mounts[target].source
        path = _join_subpath(mounts[target], directory.removeprefix(target))
        if source and "{{" not in source + path and "$" not in path:
            yield source, path


def _join_subpath(mount: Mount, path: str) -> str:
    subpath = mount.volume_options.subpath if mount.volume_options else ""
    return posixpath.normpath("/" + f"{subpath}/{path}".lstrip("/"))


def _drop_entry_point(command: Sequence[str]) -> list[str]:
    words = list(filter(None, command))
    if words and posixpath.basename(words[0]) == "docker-entrypoint.sh":
        del words[0]
    return words


def _get_program(words: Sequence[str]) -> str:
    """Return the name of the command's program, or "" if the command leaves that to the image."""
    return "" if not words or words[0].startswith("-") else posixpath.basename(words[0])


def _read_script(words: Sequence[str]) -> list[str]:
    """Return the last command of `sh -c SCRIPT`, or nothing if its files may be elsewhere."""
    scripts = (after for word, after in pairwise(words) if re.fullmatch("-[a-z]*c[a-z]*", word))
    script = next(scripts, "").replace("\\\n", " ").strip()
    if _UNUSUAL_SCRIPT.search(script):
        return []
    lexer = shlex.shlex(script, posix=True, punctuation_chars=";&|\n")
    lexer.whitespace = " \t"
    lexer.whitespace_split = True
    command: list[str] = []
    try:
        for word in lexer:
            is_separator = word and not word.strip(";&|\n")
            if is_separator:
                command = []
            else:
                command.append(word)
    except ValueError:  # an open quote
        return []
    if command and command[0] == "exec":
        del command[0]
    command = _drop_entry_point(command)
    # A variable that is not the value of an option may expand to any options.
    has_hidden_options = any(
        word.startswith("$") and (not before.startswith("-") or "=" in before)
        for before, word in pairwise(command)
    )
    return [] if has_hidden_options else command


def _list_option_directories(words: Sequence[str]) -> list[str]:
    """Return the directory that the server's options name, as a list of at most one."""
    parts = [part for word in words for part in word.split("=", 1)]
    paths = [value for option, value in pairwise(parts) if option in _DIRECTORY_OPTIONS]
    return [posixpath.normpath(paths[-1])] if paths else []


def _list_variables(container: ContainerSpec, name: str) -> list[str]:
    entries = (entry.partition("=") for entry in container.env)
    return [posixpath.normpath(text) for key, _, text in entries if key == name and text]


def _list_version_directories(spec: ServiceSpec, usual: Sequence[str]) -> list[str]:
    """Return the mounted directories of PostgreSQL 18 and later, unless a `usual` one is mounted."""
    targets = [posixpath.normpath(mount.target) for mount in list_data_mounts(spec)]
    if _POSTGRES_DIRECTORY not in usual or not set(targets).isdisjoint(usual):
        return []
    folders = (match[0] for target in targets if (match := _VERSION_FOLDER.match(target)))
    return [f"{folder}/docker" for folder in dict.fromkeys(folders)]
