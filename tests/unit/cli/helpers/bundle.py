"""The helpers of `test_bundle` that other tests use too."""

import tarfile
from pathlib import Path


def unpacked(file: Path) -> dict[str, str]:
    """The texts in an archive, by their names below its one folder."""
    with tarfile.open(file) as archive:
        return {
            one.name.removeprefix("swarmd-report/"): archive.extractfile(one).read().decode()
            for one in archive
        }
