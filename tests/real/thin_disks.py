"""Large disks for the engines, which take of the machine's disk only what their data compresses to.

So a pool's size does not depend on the machine's free space.  Each disk is a sparse file with ext4,
in a btrfs that compresses.  The engine and its pool see only the ext4, and the full sizes.
"""

import contextlib
from collections.abc import Iterator

from tests.real.pools import require_btrfs
from tests.real.swarm import RealSwarm

_IMAGE = "thin.img"
#: btrfs compresses no file in which blocks were reserved, as `mkfs.ext4` does: hence the copy.
#: A power cut in the lab loses no cache, so the disk need not pass its flushes on.
_MOUNT = f"""
set -e
PATH=$PATH:/usr/sbin:/sbin
cd "$0"
truncate --size="$1" {_IMAGE}
mkfs.btrfs --quiet --metadata=single {_IMAGE}
mkdir -p thin
mount -o loop,noatime,compress-force=lzo {_IMAGE} thin
truncate --size="$1" thin/new.img
mkfs.ext4 -q -m0 -E nodiscard,lazy_itable_init,lazy_journal_init thin/new.img
cp --reflink=never --sparse=always thin/new.img thin/disk.img
mount -o loop,nobarrier,noinit_itable thin/disk.img docker
"""


@contextlib.contextmanager
def thin_disks(swarm: RealSwarm, size_gib: int) -> Iterator[None]:
    """Each engine starts anew on an empty disk, until its host loses power, as all do at the end."""
    require_btrfs()
    folders = {host: swarm.lab.host_folder(host) for host in map(swarm.host, swarm.numbers)}
    try:
        for host, folder in folders.items():
            swarm.lab.stop_engine(host)
            swarm.lab.run(host, ["sh", "-c", _MOUNT, str(folder), f"{size_gib}G"])
            swarm.lab.start_engine(host)
        yield
    finally:
        swarm.power_off()
        for folder in folders.values():
            (folder / _IMAGE).unlink(missing_ok=True)
