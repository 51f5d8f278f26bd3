import hashlib
import re

from swarmd.console import assets
from tests.unit.console.parts import Page


def test_all_files_together_stay_within_the_budget() -> None:
    assert sum(len(asset.compressed) for asset in assets.load().values()) <= 150_000


def test_the_libraries_are_unchanged() -> None:
    sums = assets.STATIC / "vendor/SHA256SUMS"
    files = set(sums.parent.iterdir()) - {sums}
    found = {f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in files}
    assert found == set(sums.read_text().splitlines())


def test_no_script_turns_text_into_markup() -> None:
    unsafe = re.compile(r"(inner|outer|adjacent)HTML|document\.write", re.IGNORECASE)
    assert [f.name for f in assets.STATIC.glob("*.js") if unsafe.search(f.read_text())] == []


async def test_the_page_is_confined_and_cached(page: Page) -> None:
    async with page.http.get("/") as first:
        assert "frame-ancestors 'none'" in first.headers["Content-Security-Policy"]
    async with page.http.get("/", headers={"If-None-Match": first.headers["ETag"]}) as second:
        assert second.status == 304
