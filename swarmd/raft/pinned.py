"""Refuses any pysyncobj but the exact source of 0.3.17, whose internals swarmd depends on.

`syncobj.py`, the only importer of pysyncobj, calls `check` when it is imported, and so does a test.

To upgrade pysyncobj, read the difference between the two versions, method by method.  Then set
`SHA256` to the digest that the error names, update `_FILES_SHA256`, and run everything under
`tests/sim/raft` for a night.
"""

import hashlib
import importlib.util
import inspect
import sys
from pathlib import Path
from types import ModuleType

from swarmd.errors import StateError

VERSION = "0.3.17"

#: Private methods that `SyncObjAdapter` replaces.
OVERRIDDEN = (
    "_SyncObj__doApplyCommand",
    "_SyncObj__applyLogEntries",
    "_SyncObj__connectedToAnyone",
    "_SyncObj__onBecomeLeader",
    "_SyncObj__changeCluster",
    "_SyncObj__parseChangeClusterRequest",
    "_SyncObj__tryLogCompaction",
    "_SyncObj__loadDumpFile",
)
#: Methods whose behaviour the layer relies on, line by line.
RELIED_ON = (
    "__init__",
    "_onTick",
    "_SyncObj__onMessageReceived",
    "_SyncObj__sendAppendEntries",
    "_SyncObj__sendNextNodeIdx",
    "_SyncObj__doChangeCluster",
    "_SyncObj__updateClusterConfiguration",
    "_SyncObj__getEntries",
    "_SyncObj__deleteEntriesFrom",
    "_SyncObj__setCurrentTerm",
    "_SyncObj__setState",
    "_SyncObj__onLeaderChanged",
    "_SyncObj__onNodeConnected",
    "_SyncObj__onNodeDisconnected",
    "_SyncObj__onReadonlyNodeConnected",
    "_SyncObj__onReadonlyNodeDisconnected",
    "_SyncObj__callErrCallback",
    "_SyncObj__generateRaftTimeout",
    "_applyCommand",
    "_checkCommandsToApply",
    "transferLeadership",
)
#: Attributes that `SyncObjAdapter` reads or writes by name.
ATTRIBUTES = (
    "_SyncObj__raftLog",
    "_SyncObj__raftNextIndex",
    "_SyncObj__raftMatchIndex",
    "_SyncObj__noopIDx",
    "_SyncObj__transferInProgress",
    "_SyncObj__commandsWaitingReply",
    "_SyncObj__commandsWaitingCommit",
    "_SyncObj__raftLastApplied",
    "_SyncObj__raftCommitIndex",
    "_SyncObj__serializer",
    "_SyncObj__needLoadDumpFile",
)
#: The expected result of `digest`.
SHA256 = "cceba90ba2022d23a143f649f25d9964e4ca08a2c029552c0378d97f97b7739a"
_FILES = ("version.py", "config.py", "syncobj.py")
#: The SHA-256 of the concatenated contents of `_FILES`.
_FILES_SHA256 = "c3eb32134b9274eefc102a34639c2bb30c44686556183bd8418076809e76587c"


def has_known_files() -> bool:
    """Return whether `check` is sure to pass.

    This does not import pysyncobj, which a worker never runs.
    """
    spec = importlib.util.find_spec("pysyncobj")
    if spec is None or spec.origin is None:
        return False
    try:
        source = b"".join(Path(spec.origin).with_name(name).read_bytes() for name in _FILES)
    except OSError:
        return False
    return hashlib.sha256(source).hexdigest() == _FILES_SHA256


def digest(core: type, config: ModuleType) -> str:
    """Return the SHA-256 of the source of the methods listed above and of pysyncobj's config."""
    sources = [inspect.getsource(getattr(core, name)) for name in OVERRIDDEN + RELIED_ON]
    sources.append(inspect.getsource(config))
    return hashlib.sha256("".join(sources).encode()).hexdigest()


def check(core: type, config: ModuleType, version: str) -> None:
    """Raise StateError if this is not the pysyncobj that this package was written for."""
    if version != VERSION:
        raise StateError(f"pysyncobj {version} is installed; swarmd needs exactly {VERSION}")
    try:
        # Read the whole module: to find one class, `inspect` would build a syntax tree of 5 MiB.
        source = inspect.getsource(sys.modules[core.__module__])
        actual = digest(core, config)
    except (AttributeError, OSError) as error:
        raise StateError(f"pysyncobj {version} cannot be checked: {error}") from error
    missing = [name for name in ATTRIBUTES if f"self.{name.removeprefix('_SyncObj')}" not in source]
    if missing:
        raise StateError(f"pysyncobj {version} was changed: it has no {', '.join(missing)}")
    if actual != SHA256:
        raise StateError(
            f"pysyncobj {version} was changed: its core has digest {actual}, not {SHA256}; "
            "reinstall it from the package index"
        )
