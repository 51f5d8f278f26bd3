"""The settings of `make docs`, on a small manual.  CI builds the whole one."""

import subprocess
import sys

import pytest

from tests.tiers import ROOT

pytestmark = pytest.mark.slow

README = "# swarmd\n\n## The manual\n\n**Start**\n\n- [Guide](docs/guide.md)\n"


def make_docs(folder, links):
    (folder / "docs").mkdir()
    (folder / "docs/conf.py").symlink_to(ROOT / "docs/conf.py")
    (folder / "README.md").write_text(README)
    (folder / "stack.yml").write_text("services: {}\n")
    (folder / "docs/guide.md").write_text(f"# Guide\n\n## A node's `--quorum`\n\n{links}\n")
    make = ["make", "--file", ROOT / "Makefile", "--old-file=setup", f"VENV={sys.prefix}", "docs"]
    return subprocess.run(make, cwd=folder, capture_output=True, text=True, check=False)


def test_the_site_has_a_sidebar_a_search_index_and_the_linked_files(tmp_path):
    links = "[a](../README.md#the-manual) [b](#a-nodes---quorum) [c](../stack.yml) [d](../docs)"
    result = make_docs(tmp_path, links)
    assert result.returncode == 0, result.stderr
    site = tmp_path / "dist/site"
    assert '<span class="caption-text">Start</span>' in (site / "index.html").read_text()
    assert '"quorum"' in (site / "searchindex.js").read_text()
    assert [path.read_text() for path in site.rglob("stack.yml")] == ["services: {}\n"]


def test_each_kind_of_broken_link_fails_the_build(tmp_path):
    targets = ["no-page.md", "../README.md#no-heading", "#no-section", "no-file.yml", "no-folder"]
    links = " ".join(f"[text]({target})" for target in targets)
    result = make_docs(tmp_path, f"{links} ![text](no-image.png)")
    assert result.returncode != 0
    for name in ("no-page", "no-heading", "no-section", "no-file", "no-folder", "no-image"):
        assert name in result.stderr
