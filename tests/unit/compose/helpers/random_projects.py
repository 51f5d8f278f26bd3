"""Small projects with nested, shared, missing and generated paths, made from a seed.

The released code imports this too, so it uses nothing of swarmd.
"""

import json
import os
import random
from dataclasses import dataclass
from pathlib import Path

FOLDERS = ("./data", "./data/db", "./data/db/wal", "./data/cache", "./conf", "./conf/extra")
FILES = ("./data/token", "./data/db/seed.sql", "./conf/app.ini")
#: The service that the others wait for.
SETUP = "setup"
#: What it leaves in each folder that it can write to.
MARK = "from-setup"


@dataclass(frozen=True)
class RandomProject:
    #: path → the mode and owner of what exists
    entries: dict[str, tuple[int, int]]
    compose: dict

    def write(self, folder: Path, *, with_owners: bool = False) -> None:
        folder.mkdir(parents=True)
        for name, (mode, owner) in self.entries.items():
            path = folder / name
            if name in FOLDERS:
                path.mkdir()
            else:
                path.write_text(f"{name} of the project\n")
            path.chmod(mode)
            if with_owners:
                os.chown(path, owner, owner)
        (folder / "compose.yaml").write_text(json.dumps(self.compose, indent=1))

    def list_targets(self, service: str) -> dict[str, bool]:
        """Where it has mounts and secrets, and whether it may write there."""
        keys = self.compose["services"][service]
        mounts = (mount.split(":") for mount in keys["volumes"])
        targets = {words[1]: words[2:] != ["ro"] for words in mounts}
        return targets | {f"/run/secrets/{name}": False for name in keys.get("secrets", ())}


def make_project(seed: int, *, is_plain: bool = True) -> RandomProject:
    """A plain one runs under Compose, and says of each mount whether it is written.

    Any other may also have mounts without an option, paths below `~`, and services on many nodes.
    """
    rng = random.Random(seed)
    entries = _choose_entries(rng)
    options = [":rw", ":rw", ":ro"] if is_plain else ["", "", "", ":rw", ":ro", ":ro"]
    prepared = rng.choice(("./data", "./conf", "./data/db"))
    generated = [name for name in FILES if name.startswith(f"{prepared}/") and rng.random() < 0.6]
    sources = [*FOLDERS, *(name for name in FILES if name in entries), "../rows"]
    sources += [] if is_plain else [".", "~/cache", "~/cache/in"]
    script = [f"echo mark > /work/{MARK}"]
    for name in generated:
        target = f"/work{name.removeprefix(prepared)}"
        script += [f"mkdir -p $$(dirname {target})", f"echo generated > {target}"]
    base = {"image": "busybox", "network_mode": "none", "stop_signal": "SIGKILL"}
    services = {
        SETUP: base
        | {
            "restart": "no",
            "command": ["sh", "-c", "; ".join(script)],
            "volumes": [f"{prepared}:/work{':rw' if is_plain else rng.choice(options)}"],
        }
    }
    secrets = {}
    for name in ("one", "two", "three")[: rng.randint(2, 3)]:
        service = services[name] = base | {
            "command": "sleep 1000",
            "depends_on": {SETUP: {"condition": "service_completed_successfully"}},
            "volumes": _choose_mounts(rng, sources, options),
        }
        if missing := [path for path in generated if path not in entries and rng.random() < 0.5]:
            service["volumes"].append(f"{missing[0]}:/generated:ro")
        if (file := rng.choice(FILES)) in entries:
            secrets[Path(file).stem] = {"file": file}
            service["secrets"] = [Path(file).stem]
        if not is_plain and rng.random() < 0.2:
            service["deploy"] = rng.choice(({"mode": "global"}, {"replicas": 3}))
    return RandomProject(entries, {"services": services, "secrets": secrets})


def _choose_entries(rng: random.Random) -> dict[str, tuple[int, int]]:
    entries = {}
    for name in (*FOLDERS, *FILES, *(f"{folder}/note" for folder in FOLDERS)):
        parent = name.rpartition("/")[0]
        if (parent == "." or parent in entries) and rng.random() < 0.7:
            modes = (
                (0o755, 0o755, 0o750, 0o700) if name in FOLDERS else (0o644, 0o644, 0o600, 0o755)
            )
            entries[name] = rng.choice(modes), rng.choice((0, 1000))
    return entries


def _choose_mounts(rng: random.Random, sources: list[str], options: list[str]) -> list[str]:
    mounts = []
    for number, source in enumerate(rng.sample(sources, rng.randint(1, 2))):
        is_outside = source.startswith(("../", "~"))
        mounts.append(f"{source}:/m{number}{options[0] if is_outside else rng.choice(options)}")
        inner = [name for name in FOLDERS if name.startswith(f"{source}/") and source != "."]
        if inner and rng.random() < 0.3:
            name = rng.choice(inner)
            mounts.append(f"{name}:/m{number}{name.removeprefix(source)}{options[0]}")
    return mounts
