"""The speed limit of a scrub, with each kind of `btrfs`."""

import pytest

from swarmd.linux import programs
from swarmd.linux.storage import pool


@pytest.mark.parametrize(
    ("usage", "options"),
    [
        (b"    -f    force starting new scrub", []),
        (b"    --limit    set the throughput limit for each device", ["--limit", "33554432"]),
    ],
)
async def test_the_limit_holds_whether_or_not_btrfs_sets_its_own(
    tmp_path, monkeypatch, usage: bytes, options: list[str]
) -> None:
    limit = tmp_path / "devinfo/1/scrub_speed_max"
    limit.parent.mkdir(parents=True)
    limit.write_text("0")
    scrubs = []

    async def run(argv, stdout=None) -> programs.Ended:
        if "--help" in argv:
            stdout(usage)
        else:
            scrubs.append((list(argv[6:-1]), limit.read_text()))
        return programs.Ended(0, ())

    monkeypatch.setattr(programs, "run", run)
    monkeypatch.setattr(pool, "_locate_in_sysfs", lambda _: tmp_path)
    await pool.BtrfsPool().scrub(str(tmp_path))
    assert (scrubs, limit.read_text()) == ([(options, "33554432")], "0")
