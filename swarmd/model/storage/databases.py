"""Tells whether a spec starts the server of a known database, and on which volumes."""

import posixpath
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import pairwise

from swarmd.lib.memo import Memo
from swarmd.model.names import STACK_IMAGE_LABEL, image_basename
from swarmd.model.spec import ContainerSpec, Mount, ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.writers import is_within

_IMAGE_ID = re.compile("(sha256:)?[0-9a-f]{64}")
_POSTGRES_DIRECTORY = "/var/lib/postgresql/data"
#: A server's programs → where its usual images keep the files, and the names of those images.
_DATABASES = {
    ("postgres",): (
        (_POSTGRES_DIRECTORY, "/bitnami/postgresql/data", "/home/postgres/pgdata/data"),
        (
            *("postgres", "postgresql", "postgis", "pgvector", "pgvecto-rs"),
            *("timescaledb", "timescaledb-ha"),
        ),
    ),
    ("mysqld", "mariadbd"): (
        ("/var/lib/mysql", "/bitnami/mysql/data", "/bitnami/mariadb/data"),
        ("mysql", "mysql-server", "mariadb", "percona", "percona-server"),
    ),
    ("mongod",): (
        ("/data/db", "/bitnami/mongodb/data"),
        (
            "mongo",
            "mongodb",
            "mongodb-community-server",
            "mongodb-enterprise-server",
            "percona-server-mongodb",
        ),
    ),
    ("redis-server", "valkey-server"): (
        ("/data", "/bitnami/redis/data", "/bitnami/valkey/data"),
        ("redis", "valkey"),
    ),
}
#: From version 18 on, PostgreSQL's image keeps the files in `docker` below this folder.
_VERSION_FOLDER = re.compile(r"/var/lib/postgresql/(1[89]|[2-9]\d)(?=(/docker)?$)")
_DIRECTORY_OPTIONS = ("-D", "--datadir", "--dbpath", "--dir")
_SHELLS = ("sh", "ash", "bash", "dash")
#: With one of these in its script, a server may have other files than the usual ones, or none,
#: or the program may be run for one job.
_UNUSUAL = re.compile(
    r"\bcd\s|PGDATA|data.directory|config.file|\.conf\b|\.cnf\b|--config|--defaults|\s-f\s"
    r"|`|--(initialize|bootstrap|repair|single|sentinel|version|help)"
    r"|--(dbfilename|append\w+name)|--save\s+\\?(''|\"\\?\")"
)


@Memo
def find_database_volumes(spec: ServiceSpec) -> tuple[str, ...]:
    """The sources of the mounts with the files of a server that the spec starts.

    A path with a template is left out, since each replica may have its own.  So is every other
    use of the image, such as a client or a dump, whose command is not the server's.
    """
    return tuple(source for source, _ in _locate_files(spec))


def share_database_files(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Whether both start a server on the same files.  Two folders of one volume are different."""
    if set(find_database_volumes(first)).isdisjoint(find_database_volumes(second)):
        return False
    return any(
        source == other_source and (is_within(path, other_path) or is_within(other_path, path))
        for source, path in _locate_files(first)
        for other_source, other_path in _locate_files(second)
    )


def list_database_directories(spec: ServiceSpec) -> Sequence[str]:
    """Where the server that the spec starts may keep its files; empty if it is no known one."""
    container = spec.task_template.container_spec
    if container is None:
        return ()
    # After a take-over, or `up` of a local image, the spec may have only the image's id.
    is_id = _IMAGE_ID.fullmatch(container.image)
    reference = spec.labels.get(STACK_IMAGE_LABEL, "") if is_id else container.image
    image = image_basename(reference)
    given = _drop_entry_point([*container.command, *container.args])
    for programs, (directories, images) in _DATABASES.items():
        is_script = image in images and _name_program(given) in _SHELLS
        words = _read_script(given) if is_script else given
        program = _name_program(words)
        if program in programs or (not program and not is_script and image in images):
            options = _list_options(words)
            # A relative path may be the usual directory, but in a script it may be a variable.
            if options and (is_script or options[0].startswith("/")):
                return options
            named = _list_variables(container, "PGDATA")
            return named or _list_version_directories(spec, directories) or directories
    return ()


def _locate_files(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    """Yield for each directory the source of the innermost writable mount, and the path in that."""
    mounts = {posixpath.normpath(mount.target): mount for mount in list_data_mounts(spec)}
    for directory in list_database_directories(spec):
        holding = [target for target in mounts if is_within(directory, target)]
        if not holding:
            continue
        target = max(holding, key=len)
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


def _name_program(words: Sequence[str]) -> str:
    """Empty if the command leaves that to the image."""
    return "" if not words or words[0].startswith("-") else posixpath.basename(words[0])


def _read_script(words: Sequence[str]) -> list[str]:
    """The last command of `sh -c SCRIPT`; empty unless that shows where its files are."""
    scripts = (after for word, after in pairwise(words) if re.fullmatch("-[a-z]*c[a-z]*", word))
    script = next(scripts, "").replace("\\\n", " ").strip()
    if _UNUSUAL.search(script):
        return []
    lexer = shlex.shlex(script, posix=True, punctuation_chars=";&|\n")
    lexer.whitespace = " \t"
    lexer.whitespace_split = True
    command: list[str] = []
    try:
        for word in lexer:
            command = [] if word and not word.strip(";&|\n") else [*command, word]
    except ValueError:  # an open quote
        return []
    command = _drop_entry_point(command[1:] if command[:1] == ["exec"] else command)
    # A variable that is no option's value may hold any options.
    has_hidden_options = any(
        word.startswith("$") and (not before.startswith("-") or "=" in before)
        for before, word in pairwise(command)
    )
    return [] if has_hidden_options else command


def _list_options(words: Sequence[str]) -> list[str]:
    """The directory that the server's options name, if any."""
    parts = [part for word in words for part in word.split("=", 1)]
    named = [value for option, value in pairwise(parts) if option in _DIRECTORY_OPTIONS]
    return [posixpath.normpath(path) for path in named[-1:]]


def _list_variables(container: ContainerSpec, name: str) -> list[str]:
    entries = (entry.partition("=") for entry in container.env)
    return [posixpath.normpath(text) for key, _, text in entries if key == name and text]


def _list_version_directories(spec: ServiceSpec, usual: Sequence[str]) -> list[str]:
    """Those of PostgreSQL 18 and later that have a mount, unless a `usual` one has."""
    targets = [posixpath.normpath(mount.target) for mount in list_data_mounts(spec)]
    if _POSTGRES_DIRECTORY not in usual or not set(targets).isdisjoint(usual):
        return []
    folders = (match[0] for target in targets if (match := _VERSION_FOLDER.match(target)))
    return [f"{folder}/docker" for folder in dict.fromkeys(folders)]
