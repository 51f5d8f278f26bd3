"""The helpers of `test_folder_store` that other tests use too."""

import shutil
from collections.abc import Mapping
from pathlib import Path

#: None deletes a path, and `->TARGET` is a link.
Files = Mapping[str, str | None]
SQLITE = "SQLite format 3\0"


def write(top: Path, files: Files) -> None:
    for name, text in files.items():
        path = top / name
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        path.unlink(missing_ok=True)
        if text is not None:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.symlink_to(text[2:]) if text.startswith("->") else path.write_text(text)
