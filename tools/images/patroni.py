"""A stand-in for the image of compose-examples/patroni, with the packages that its Dockerfile names."""

import functools
import os
import re
import shutil
from pathlib import Path

from tools.images import debian
from tools.images.bases import compile_python
from tools.images.oci import Image, Layer
from tools.lab.busybox import busybox_tar

_DOCKERFILE = Path(__file__).parents[2] / "compose-examples/patroni/image/Dockerfile"
_POSTGRES_ID = 5432


@functools.cache
def patroni() -> Image:
    """PostgreSQL, Patroni, etcd and HAProxy of Debian 13."""
    text = _DOCKERFILE.read_text()
    (packages,) = re.findall(r"--no-install-recommends ([^\\]+)", text)
    (programs,) = re.findall(r"PATH=(\S+):\$PATH", text)
    taken = r"postgresql(-client)?-\d+|tzdata|patroni|python3.*|etcd-.*|haproxy|openssl-provider-.*"
    recipe = debian.Recipe("patroni", tuple(packages.split()), taken, _arrange, suite="trixie")
    return Image((Layer.of_tar(busybox_tar()), debian.layer(recipe)), {}).derived(
        {
            "/etc/passwd": f"root:x:0:0::/root:/bin/sh\npostgres:x:{_POSTGRES_ID}:{_POSTGRES_ID}::/data:/bin/sh\n",
            "/etc/group": f"root:x:0:\npostgres:x:{_POSTGRES_ID}:\n",
        },
        Env=[f"PATH={programs}:/usr/sbin:/usr/bin:/bin"],
        User="postgres",
    )


def _arrange(root: Path) -> None:
    """Drop what needs LLVM, and make the folder for the volumes."""
    (libraries,) = root.glob("usr/lib/postgresql/*/lib")
    shutil.rmtree(libraries / "bitcode")
    (libraries / "llvmjit.so").unlink()
    (root / "data").mkdir()
    os.chown(root / "data", _POSTGRES_ID, _POSTGRES_ID)
    compile_python(root)
