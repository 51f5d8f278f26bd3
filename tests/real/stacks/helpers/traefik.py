"""An image of Traefik, with nothing in it but the program and its loader."""

import re
import tarfile

import pytest

from tests.real.api.helpers.swarmd_command import ROOT

TRAEFIK_IMAGE = "traefik:v3.7"
_PROGRAM = ROOT / ".traefik" / "bin" / "traefik"


def import_traefik(swarm, folder, numbers) -> None:
    """Give the image to these hosts."""
    if not _PROGRAM.exists():
        pytest.fail("no Traefik: install micromamba, and run `tools/get-traefik .traefik`")
    archive = folder / "traefik.tar"
    with _PROGRAM.open("rb") as program:
        (loader,) = re.findall(r"/lib[\w/]*/ld-[\w.-]+", program.read(4096).decode("latin-1"))
    with tarfile.open(archive, "w", dereference=True) as tar:
        tar.add(_PROGRAM, "traefik")
        tar.add(loader)
    entrypoint = '-cENTRYPOINT ["/traefik"]'
    for number in numbers:
        swarm.engine_docker(number, "import", entrypoint, str(archive), TRAEFIK_IMAGE)
    archive.unlink()
