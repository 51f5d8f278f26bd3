"""An image of Traefik, with nothing in it but the program and its loader."""

import re
import tarfile

import pytest

from tests.real.api.helpers.swarmd_command import ROOT

TRAEFIK_IMAGE = "traefik:v3.7"
ENTRYPOINT = '-cENTRYPOINT ["/traefik"]'
_PROGRAM = ROOT / ".traefik" / "bin" / "traefik"


def pack_traefik(folder):
    """Return the archive from which `docker import` makes the image, with `ENTRYPOINT`."""
    if not _PROGRAM.exists():
        pytest.fail("no Traefik: install micromamba, and run `tools/get-traefik .traefik`")
    archive = folder / "traefik.tar"
    with _PROGRAM.open("rb") as program:
        (loader,) = re.findall(r"/lib[\w/]*/ld-[\w.-]+", program.read(4096).decode("latin-1"))
    with tarfile.open(archive, "w", dereference=True) as tar:
        tar.add(_PROGRAM, "traefik")
        tar.add(loader)
    return archive


def import_traefik(swarm, folder, numbers) -> None:
    """Give the image to these hosts."""
    archive = pack_traefik(folder)
    for number in numbers:
        swarm.engine_docker(number, "import", ENTRYPOINT, str(archive), TRAEFIK_IMAGE)
    archive.unlink()
