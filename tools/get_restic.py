"""Put the package's restic beside this Python, where swarmd looks for it first."""

import sys
from pathlib import Path

from swarmd.errors import SwarmError
from swarmd.packager import runtime, sources

if __name__ == "__main__":
    try:
        runtime.add_restic(Path(sys.prefix), sources.get_machine_architecture())
    except SwarmError as error:
        sys.exit(f"get_restic: {error}")
