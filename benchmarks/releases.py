"""Many releases on real hosts with small disks: the slopes of disk, memory and descriptors.

    python -m benchmarks.releases [--releases 200] [--layer 3] [--disk 96]

A manager and a worker each have their engine's and swarmd's data on an ext4 of `--disk` MiB.  A third
host builds.  Each release is a plain `swarmd up` with `--layer` MiB of new random bytes, whose one
task runs on the worker and is watched for a second.  It must answer with the new source.

All is read after each release.  Memory is the anonymous part of the resident set.  A slope is that of
the least squares over the second half of the releases.
"""

import os
import re
import statistics
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.peers import PREFIX, Member, arguments, engine_on, form, hosts, swarmd_on
from benchmarks.up import BUSYBOX_DOCKERFILE, Project, make_variables
from tools.lab.lab import Lab
from tools.lab.linux import CLONE_NEWNET, setns

_OVERRIDE = """services:
  web:
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 1s}}
"""
#: The mounts and the loop device go with the host's mount namespace.
_SMALL_DISK = """set -e; cd $0
truncate --size=$1M disk.img; mkfs.ext4 -q -m0 -b4096 -i8192 -O ^has_journal disk.img
mkdir disk swarmd; mount -o loop disk.img disk
cp -a docker swarmd disk; mount --bind disk/docker docker; mount --bind disk/swarmd swarmd
"""


def start_on_small_disk(lab: Lab, number: int, mebibytes: int) -> Member:
    host = f"{PREFIX}{number}"
    lab.stop_engine(host)
    lab.run(host, ["sh", "-c", _SMALL_DISK, str(lab.host_folder(host)), str(mebibytes)])
    lab.start_engine(host)
    return swarmd_on(lab, number)


def read_figures(lab: Lab, node: Member) -> dict[str, float]:
    folder = lab.host_folder(node.host)
    engine = lab.engine(node.host)
    seen = Path(f"/proc/{lab.init_pid(node.host)}/root{folder}")
    space = os.statvfs(seen / "disk")
    state = lab.run(node.host, ["du", "-sk", str(folder / "swarmd")], is_checked=False)
    figures = {
        "disk, MiB": (space.f_blocks - space.f_bfree) * space.f_frsize / 2**20,
        "of that swarmd's state, MiB": int(state.split()[0]) / 1024,
        "files on the disk": space.f_files - space.f_ffree,
    }
    for name, pid in (("swarmd", node.process.pid()), ("the engine", engine.pid())):
        (kibibytes,) = re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
        figures[f"{name}'s memory, MiB"] = int(kibibytes) / 1024
        figures[f"{name}'s descriptors"] = len(list(Path(f"/proc/{pid}/fd").iterdir()))
    return figures


def print_slopes(role: str, readings: list[dict[str, float]]) -> None:
    print(f"{role:32} {'first':>8} {'half':>8} {'last':>8} {'most':>8}   slope for 100 releases")
    for name in readings[0]:
        values = [reading[name] for reading in readings]
        late = values[len(values) // 2 :]
        slope = statistics.linear_regression(range(len(late)), late).slope
        figures = (f"{value:8.1f}" for value in (values[0], late[0], late[-1], max(values)))
        print(f"  {name:30}", *figures, f"{100 * slope:+10.2f}")


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, releases=200, layer=3, disk=96)
    with hosts(3) as lab, tempfile.TemporaryDirectory() as folder:
        manager, worker = (start_on_small_disk(lab, number, options.disk) for number in (1, 2))
        form([manager, worker], managers=1)
        builder = engine_on(lab, 3)
        up = (sys.executable, "-m", "swarmd", "up")
        variables = make_variables(folder, builder, manager)
        network = f"/run/netns/{builder.host}"
        project = Project(Path(folder, "shop"), up, variables, manager.address, 8080, network)
        project.write(BUSYBOX_DOCKERFILE.replace("COPY", "COPY layer /\nCOPY"))
        (project.folder / "compose.override.yaml").write_text(_OVERRIDE)
        readings: dict[Member, list[dict[str, float]]] = {manager: [], worker: []}
        with ThreadPoolExecutor(1, initializer=setns, initargs=(network, CLONE_NEWNET)) as customer:
            for number in range(1, options.releases + 1):
                (project.folder / "layer").write_bytes(os.urandom(options.layer << 20))
                took_s = project.change(customer)[0]
                for node, own in readings.items():
                    own.append(read_figures(lab, node))
                figures = (f"{one:.1f}" for own in readings.values() for one in own[-1].values())
                print(f"release {number} in {took_s:.1f} s:", *figures, flush=True)
        print_slopes("the manager", readings[manager])
        print_slopes("the worker", readings[worker])


if __name__ == "__main__":
    main()
