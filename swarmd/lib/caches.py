"""Where this user's commands keep what they can fetch or make again."""

import os
from pathlib import Path


def get_cache_folder() -> Path:
    """Return swarmd's folder in the user's cache.  It may not exist yet."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "swarmd"
