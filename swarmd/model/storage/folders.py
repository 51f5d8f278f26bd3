"""The names of the volumes that hold a project's folders, and how to recognise a database.

A *folder* is a directory of a Compose project that a service mounts, such as `./html`.  `swarmd up`
uploads it, and tasks mount a volume in its place.  Each upload is a *version*, and the folder's
*store* is a second volume that holds the versions.  A spec names its version by the path at which
it mounts the store (`make_store_target`), so a rollback of the spec brings the former files back.
"""

import posixpath
from collections.abc import Collection

from swarmd.errors import InvalidArgumentError
from swarmd.lib.releases import is_older
lazy from swarmd.model.spec import Mount

#: The prefix of a data directory's volume, after the stack's name.
DATA_DIRECTORY = "dir."
STORE_SUFFIX = "..sent"
#: The version in a spec whose client could not look at the volume.  Applying it changes no file.
UNKNOWN_VERSION = "unknown"
#: The suffix of the volume of a single file.
FILE_SUFFIX = "..file"
#: The first major version of the engine that can mount a file or a subfolder of a volume.
SUBPATH_ENGINE = 26
#: The directory in a store that keeps the application's files which a user has overwritten.
REPLACED = "replaced"
#: An empty directory in a store.  It is mounted in place of the store, to hide the store's files
#: from a task that mounts only subpaths of the folder.
EMPTY = "empty"
#: macOS writes this file whenever somebody looks at a folder, so it is not part of a project.
FINDER_FILE = ".DS_Store"
#: Files whose only purpose is to keep an empty folder in a repository.
PLACEHOLDERS = (".gitkeep", ".gitignore", ".keep", FINDER_FILE)
#: How many bytes `is_database_file` needs from the start of a file.
HEAD_BYTES = 16

#: A directory belongs to a database if it has all the entries of one of these sets.
_DIRECTORY_MARKERS = (
    {"PG_VERSION"},  # PostgreSQL
    {"ibdata1"},  # MySQL
    {"aria_log_control"},  # MariaDB
    {"WiredTiger"},  # MongoDB
    {"CURRENT", "LOCK"},  # LevelDB and RocksDB
    {"wal", "chunks_head"},  # Prometheus
    {"wal", "snap"},  # etcd
    {"node.lock"},  # Elasticsearch
    {"meta.properties"},  # Kafka
    {"data.mdb"},  # LMDB
    {"appendonly.aof.manifest"},  # Redis
)
#: The first bytes of databases' files.
_MAGICS = (
    b"SQLite format 3",
    b"\x37\x7f\x06\x82",  # SQLite's write-ahead log
    b"\x37\x7f\x06\x83",  # the same, with big-endian checksums
    b"\xd9\xd5\x05\xf9",  # SQLite's rollback journal
    b"REDIS00",
    b"*2\r\n$6\r\nSELECT",  # Redis's append-only log
    b"VALKEY0",
    b"\x00\xb5\x00mosquitto db",
)
_LOG_SUFFIXES = ("-wal", "-shm", "-journal")


def is_folder_volume(name: str) -> bool:
    """Whether the volume holds a project's folder or file, or is the store of one."""
    return f"_{DATA_DIRECTORY}" in name


def is_store(name: str) -> bool:
    """Whether the volume is a folder's store."""
    return is_folder_volume(name) and name.endswith(STORE_SUFFIX)


def lacks_subpaths(engine_version: str) -> bool:
    """Whether an engine is known to be too old to mount a subpath."""
    return is_older(engine_version, (SUBPATH_ENGINE,))


def check_import_target(service: str, target: str, volume: str, subpath: str) -> None:
    """Raise InvalidArgumentError for a mount of a folder's part: an import fills the whole volume."""
    if subpath and is_folder_volume(volume) and not volume.endswith(FILE_SUFFIX):
        raise InvalidArgumentError(
            f"{target} of {service} is only the part {subpath} of volume {volume}, and an import "
            "fills all of that: import the whole folder, for a service that mounts it or by the "
            "volume's name"
        )


def make_store_target(volume: str, version: str) -> str:
    """Return the path at which a spec mounts the store of `volume` to get this version."""
    return f"/.swarmd/{volume}/{version}"


def list_hidden_stores(mounts: Collection[Mount]) -> list[str]:
    """Return the stores whose files a task must not see, since it mounts only parts of their folders."""
    volumes = [mount for mount in mounts if mount.type == "volume"]
    mounted_whole = {mount.source for mount in volumes if not get_subpath(mount)}
    directories = {mount.source for mount in volumes if not mount.source.endswith(FILE_SUFFIX)}
    mounted_in_parts = directories - mounted_whole
    stores = (mount.source for mount in volumes if is_store(mount.source))
    return [
        store
        for store in stores
        if store in mounted_whole and store.removesuffix(STORE_SUFFIX) in mounted_in_parts
    ]


def get_subpath(mount: Mount) -> str:
    """Return the mount's normalised subpath, or "" if it mounts the whole volume."""
    subpath = posixpath.normpath(mount.volume_options.subpath if mount.volume_options else "")
    return "" if subpath == "." else subpath


def find_versions(mounts: Collection[tuple[str, str]]) -> dict[str, str]:
    """Map each folder's volume to its version or "", given (source, target) of volume mounts."""
    targets = dict(mounts)
    return {
        name: posixpath.basename(targets.get(name + STORE_SUFFIX, ""))
        for name in targets
        if is_folder_volume(name) and not is_store(name) and "{{" not in name
    }


def is_database_directory(names: Collection[str]) -> bool:
    """Whether a directory with these entries belongs to a database as a whole."""
    return any(markers.issubset(names) for markers in _DIRECTORY_MARKERS)


def is_database_file(name: str, head: bytes, siblings: Collection[str] = ()) -> bool:
    """Whether a file that begins with `head` is a database, or the log of one."""
    is_log = name.endswith(_LOG_SUFFIXES) and name.rpartition("-")[0] in siblings
    return is_log or head.startswith(_MAGICS)
