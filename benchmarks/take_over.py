"""How long `swarmd up --take-over` and `swarmd down --hand-back` stop an application.

    python -m benchmarks.take_over [--mebibytes 2048] [--files 20000] [--nodes 2]

Docker Compose runs one container with a bound folder of random data.  While it or the task
runs, the same 1 % of the data is overwritten every two seconds, at 200 places spread over all of it.
`away` is from the end of the old container to the start of the new one.
With two nodes, the data moves to the second before the hand-back.  Needs four times the data's size on the disk.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.peers import arguments, dockerd, form, hosts, swarmd_on, until

_PAGE_BYTES = 8192
_CHUNK_BYTES = 1 << 20
_LONG_AGO = 10**9
#: The container itself writes, so that nothing changes after its stop.  Each new one waits for
#: the word to begin, so that its copy can be compared.
_FILE = """
name: bench
services:
  db:
    image: busybox
    init: true
    command:
      - sh
      - -c
      - trap 'touch /data/stopped; exit' TERM; touch /data/started;
        until [ /control/go -nt /data/started ]; do sleep 0.2; done;
        while :; do sh /control/write; sleep 2 & wait; done
    volumes: ["./data:/data", "{control}:/control:ro"]
"""
_MAX_WRITES = 200


def _fill(folder: Path, size_bytes: int, files: int) -> str:
    """Create the files, and return the script that overwrites a hundredth of them."""
    file_bytes = size_bytes // files
    for number in range(files):
        with (folder / str(number)).open("wb") as file:
            for done in range(0, file_bytes, _CHUNK_BYTES):
                file.write(os.urandom(min(_CHUNK_BYTES, file_bytes - done)))
        os.utime(folder / str(number), (_LONG_AGO, _LONG_AGO))
    pages = -(-size_bytes // (100 * _MAX_WRITES * _PAGE_BYTES))
    places = (divmod(n * file_bytes * files // _MAX_WRITES, file_bytes) for n in range(_MAX_WRITES))
    return "".join(
        f"dd if=/dev/urandom of=/data/{number} bs={_PAGE_BYTES} seek={offset // _PAGE_BYTES} "
        f"count={pages} conv=notrunc 2>/dev/null\n"
        for number, offset in places
    )


def _await_start(data: Path) -> float:
    """Return the seconds from the last stop to the following start, over a second after that."""
    started = data / "started"
    stopped = data / "stopped"
    until(lambda: started.stat().st_mtime > stopped.stat().st_mtime)
    time.sleep(1.1)  # the container compares whole seconds
    return started.stat().st_mtime - stopped.stat().st_mtime


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, mebibytes=2048, files=20_000, nodes=2)
    with tempfile.TemporaryDirectory() as folder, hosts(options.nodes) as lab:
        nodes = [swarmd_on(lab, number + 1) for number in range(options.nodes)]
        node = nodes[0]
        project = Path(folder, "project")
        control = Path(folder, "control")
        form(nodes, managers=1)
        (project / "data").mkdir(parents=True)
        control.mkdir()
        (control / "write").write_text(
            _fill(project / "data", options.mebibytes << 20, options.files)
        )
        (project / "compose.yaml").write_text(_FILE.format(control=control))
        variables = {
            "PATH": f"{Path(dockerd()).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(Path(__file__).parents[1]),
            "HOME": folder,
            "DOCKER_HOST": f"unix://{lab.socket_path(node.host)}",
            "SWARMD_HOST": f"unix://{node.process.socket_path}",
        }

        def run(*argv: str) -> None:
            subprocess.run(argv, cwd=project, env=variables, stdout=sys.stderr, check=True)

        def locate_volume(host: str) -> Path:
            return lab.host_folder(host) / "docker/volumes/bench_dir.data/_data"

        def measure(old: Path, new: Path, *command: str) -> None:
            _await_start(old)
            (control / "go").touch()
            until(lambda: (old / "0").stat().st_mtime >= (control / "go").stat().st_mtime)
            began = time.perf_counter()
            run(sys.executable, "-m", "swarmd", *command)
            total_s = time.perf_counter() - began
            away_s = _await_start(new)
            run("diff", "-rq", str(old), str(new))
            load = os.getloadavg()[0]
            print(
                f"{command[1][2:]} away {away_s:.1f} s of {total_s:.1f} s, at a load of {load:.1f}"
            )

        (data := project / "data").joinpath("stopped").touch()
        run("docker-compose", "up", "--detach")
        measure(data, locate_volume(node.host), "up", "--take-over", "--detach", "--pull=never")
        for other in nodes[1:]:
            run(sys.executable, "-m", "swarmd", "volume", "move", "bench_db", other.host)
        measure(locate_volume(nodes[-1].host), data, "down", "--hand-back")


if __name__ == "__main__":
    main()
