"""What the engine says of the containers that Docker Compose has made."""

from collections.abc import Mapping
from typing import Literal, TypeAlias

import msgspec

#: "other" is a socket, a missing path, a part of the system, or a volume with a driver or options.
Content: TypeAlias = Literal["files", "empty", "file", "other"]
MAX_WRITTEN_DIRECTORIES = 6


class ComposeMount(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A volume, or a path of the host."""

    #: a volume's name, or an absolute path
    source: str
    target: str
    is_writable: bool = True
    is_anonymous: bool = False
    #: the node adds this
    content: Content = "other"
    #: no mount, but a known store's directory in the container itself; `source` is only a key
    is_in_container: bool = False


class Writes(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """What a container has written outside its mounts."""

    #: the first few with new or changed files, apart from temporary ones and caches
    directories: tuple[str, ...] = ()
    #: of all that it has written
    size_bytes: int = 0


class ComposeContainer(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One container of a project."""

    id: str
    name: str
    service: str
    #: of the replica
    number: int = 1
    is_one_off: bool = False
    #: also while it is paused or restarting
    is_running: bool = False
    started_at: str = ""
    hostname: str = ""
    #: as the file named it
    image: str = ""
    image_id: str = ""
    #: the node adds these, as `repository@digest`
    repo_digests: tuple[str, ...] = ()
    #: its name, and the limit of retries
    restart_policy: tuple[str, int] = ("no", 0)
    depends_on: tuple[str, ...] = ()
    mounts: tuple[ComposeMount, ...] = ()
    #: network → the JSON that connects it again
    endpoints: Mapping[str, str] = {}
    #: of its platform's image; only the containerd store tells it
    manifest_digest: str = ""
    #: the node adds these before a take-over; None if they are not known
    writes: Writes | None = None
