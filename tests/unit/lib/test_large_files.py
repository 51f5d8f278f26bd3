"""Large temporary files stay out of /tmp."""

import pytest

from swarmd.lib import large_files


@pytest.mark.parametrize(
    ("variable", "exists", "is_chosen"),
    [("", True, True), ("/own", True, False), ("", False, False)],
)
def test_the_disk_is_chosen_unless_the_user_chooses_or_it_is_missing(
    tmp_path, monkeypatch, variable: str, exists: bool, is_chosen: bool
) -> None:
    folder = str(tmp_path if exists else tmp_path / "missing")
    monkeypatch.setattr(large_files, "_ON_DISK", folder)
    monkeypatch.setenv("TMPDIR", variable)
    assert large_files.choose_large_temp_dir() == (folder if is_chosen else None)
