"""CPU time of `swarmd app search` in a cached catalogue, and in a folder.

    python -m benchmarks.app_search [--templates 500] [--rounds 7]

The limit is a second.  Each template has 5 KB, about as much as a public one.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.cli_startup import milliseconds


def write_catalogue(folder: Path, count: int) -> None:
    """Make a git repository of templates."""
    for number in range(count):
        template = folder / f"app{number}"
        template.mkdir(parents=True)
        description = ("A wiki. " if number % 20 == 0 else "A tool. ") * 20
        (template / "meta.json").write_text(json.dumps({"description": description}))
        for name in ("template.toml", "docker-compose.yml"):
            (template / name).write_text("# padding\n" * 250)
    for line in ("init -q", "add .", "-c user.name=a -c user.email=a@a.test commit -qm all"):
        subprocess.run(["git", "-C", str(folder), *line.split()], check=True)


def main() -> None:
    """Run and print."""
    parser = argparse.ArgumentParser(description="CPU of a search in a catalogue")
    parser.add_argument("--templates", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        folder = Path(home, "catalogue")
        environment = {**os.environ, "XDG_CACHE_HOME": home}
        write_catalogue(folder, options.templates)
        program = [sys.executable, "-m", "swarmd"]
        search = [*program, "app", "search", "wiki", "--catalogue"]
        _, baseline = milliseconds([*program, "--help"], environment, options.rounds)
        print(f"{'':12} {'CPU ms':>8} {'/ --help':>8}")
        for name, source, rounds in (
            ("first fetch", folder.as_uri(), 1),
            ("cached", folder.as_uri(), options.rounds),
            ("folder", str(folder), options.rounds),
        ):
            _, median = milliseconds([*search, source], environment, rounds)
            print(f"{name:12} {median:8.0f} {median / baseline:8.1f}")


if __name__ == "__main__":
    main()
