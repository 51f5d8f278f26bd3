"""Tells whether a spec starts the server of a known database, and on which volumes."""

import posixpath
import re
from collections.abc import Sequence

from swarmd.lib.memo import Memo
from swarmd.model.names import STACK_IMAGE_LABEL, image_basename
from swarmd.model.spec import ContainerSpec, ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.writers import is_within

_IMAGE_ID = re.compile("(sha256:)?[0-9a-f]{64}")
#: A server's programs → where its usual images keep the files, and the names of those images.
_DATABASES = {
    ("postgres",): (
        ("/var/lib/postgresql/data", "/bitnami/postgresql/data", "/home/postgres/pgdata/data"),
        ("postgres", "postgresql", "postgis", "pgvector", "pgvecto-rs", "timescaledb"),
    ),
    ("mysqld", "mariadbd"): (
        ("/var/lib/mysql", "/bitnami/mysql/data", "/bitnami/mariadb/data"),
        ("mysql", "mariadb", "percona", "percona-server"),
    ),
    ("mongod",): (("/data/db", "/bitnami/mongodb/data"), ("mongo", "mongodb")),
    ("redis-server", "valkey-server"): (
        ("/data", "/bitnami/redis/data", "/bitnami/valkey/data"),
        ("redis", "valkey"),
    ),
}


@Memo
def find_database_volumes(spec: ServiceSpec) -> tuple[str, ...]:
    """The sources of the mounts with the files of a server that the spec starts.

    A source with a template is left out, since each replica may have its own.  So is every other
    use of the image, such as a client or a dump, whose command is not the server's.
    """
    sources = (_find_source(spec, path) for path in list_database_directories(spec))
    return tuple(source for source in sources if source and "{{" not in source)


def list_database_directories(spec: ServiceSpec) -> Sequence[str]:
    """Where the server that the spec starts may keep its files; empty if it is no known one."""
    container = spec.task_template.container_spec
    if container is None:
        return ()
    # After a take-over, or `up` of a local image, the spec may have only the image's id.
    is_id = _IMAGE_ID.fullmatch(container.image)
    reference = spec.labels.get(STACK_IMAGE_LABEL, "") if is_id else container.image
    image = image_basename(reference)
    for programs, (directories, images) in _DATABASES.items():
        program = _find_program(container)
        if program in programs or (not program and image in images):
            return _list_variables(container, "PGDATA") or directories
    return ()


def _find_source(spec: ServiceSpec, directory: str) -> str:
    """The source of the innermost writable mount that holds the directory."""
    targets = {posixpath.normpath(mount.target): mount.source for mount in list_data_mounts(spec)}
    holding = (target for target in targets if is_within(directory, target))
    return targets.get(max(holding, key=len, default=""), "")


def _find_program(container: ContainerSpec) -> str:
    """The program that the spec names; empty if it leaves that to the image."""
    words = list(filter(None, (*container.command, *container.args)))
    if words and posixpath.basename(words[0]) == "docker-entrypoint.sh":
        del words[0]
    return "" if not words or words[0].startswith("-") else posixpath.basename(words[0])


def _list_variables(container: ContainerSpec, name: str) -> list[str]:
    entries = (entry.partition("=") for entry in container.env)
    return [posixpath.normpath(text) for key, _, text in entries if key == name and text]
