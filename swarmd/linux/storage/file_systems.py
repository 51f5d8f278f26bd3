"""Tells which of this host's file systems keep their files elsewhere."""

import re
from pathlib import Path

#: FUSE mostly serves GlusterFS, CephFS or a bucket.  mergerfs joins the host's own disks.
_NETWORK = re.compile(
    r"nfs4?|cifs|smb3|ceph|fuse\.(?!mergerfs).+|gfs2|ocfs2|lustre|beegfs|9p|virtiofs|autofs"
)


def list_network_file_systems() -> list[str]:
    """Return the types of the mounted file systems that other hosts may share."""
    lines = Path("/proc/self/mounts").read_bytes().splitlines()
    kinds = {line.split()[2].decode() for line in lines}
    return sorted(filter(_NETWORK.fullmatch, kinds))
