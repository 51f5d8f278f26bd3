"""What a command costs before it has done anything: CPU of a whole process, start to end.

    python -m benchmarks.cli_startup [--program /usr/bin/swarmd] [--rounds 15] [--help-rounds 5]

The daemon is a canned server in this process, so only the command is measured.  Bytecode is
compiled first, as an installation does.  The limits are 60 ms for `--help`, and 100 for
`service ls`.  On a machine that others use too, the least of the runs is what the command costs,
and the median what it cost today.  The second table has every command's `--help`, the slowest first.
"""

import argparse
import compileall
import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median_high

import click
import yaml

import swarmd
from swarmd.cli.main import root
from tests.unit.cli.canned import Answer, serving
from tests.unit.cli.helpers.help import walk
from tests.unit.cli.objects import node, service, task

COMPOSE_FILE = """\
version: "3.9"
services:
  web:
    image: nginx
    ports: ["8080:80"]
    deploy: {replicas: 3, update_config: {parallelism: 2}}
  db:
    image: postgres
    environment: {POSTGRES_PASSWORD: "${PASSWORD:-secret}"}
    networks: [back]
networks: {back: {}}
"""


def milliseconds(
    command: list[str], environment: dict[str, str], rounds: int
) -> tuple[float, float]:
    """CPU of a command: the least and the median of several runs."""
    taken = [_measure_once(command, environment) for _ in range(rounds)]
    return min(taken), median_high(taken)


def _measure_once(command: list[str], environment: dict[str, str]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, env=environment, check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1e3


def answers() -> dict[str, Answer]:
    """What the measured commands ask for."""
    services = [service(f"web{number}") for number in range(10)]
    info = {"Swarm": {"NodeID": node()["ID"], "ControlAvailable": True}}
    named = {"GET /services/" + found["ID"]: Answer(found) for found in services}
    return {
        "GET /services": Answer(services),
        "GET /nodes": Answer([node(1), node(2), node(3)]),
        "GET /tasks": Answer([task(slot) for slot in range(1, 11)]),
        "GET /info": Answer(info),
        "GET /networks": Answer([]),
        "POST /networks/create": Answer({"Id": "n"}, 201),
        "POST /services/create": Answer({"ID": service()["ID"]}, 201),
        f"GET /services/{service()['ID']}": Answer(service()),
        f"GET /nodes/{node()['ID']}": Answer(node()),
        **named,
    }


def report(
    environment: dict[str, str], compose_file: Path, program: list[str], rounds: int
) -> None:
    """Measure and print a row for each of the usual commands of `program`."""
    deploy = ["stack", "deploy", "-d", "-c", str(compose_file), "--resolve-image", "never", "shop"]
    line = "swarmd service rm web"
    tab_key = ["_SWARMD_COMPLETE=bash_complete", f"COMP_WORDS={line}", "COMP_CWORD=3"]
    rows = [
        ("python alone", [sys.executable, "-c", "pass"]),
        ("import click", [sys.executable, "-c", "import click"]),
        ("--help", [*program, "--help"]),
        ("node ls", [*program, "node", "ls"]),
        ("service ls", [*program, "service", "ls"]),
        ("service ps", [*program, "service", "ps", "web1"]),
        ("the tab key", ["env", *tab_key, *program]),
        ("service create", [*program, "service", "create", "-d", "--no-resolve-image", "nginx"]),
        ("stack deploy", [*program, *deploy]),
    ]
    _print_table(_measure_in_turns(dict(rows), environment, rounds))


def report_help(environment: dict[str, str], program: list[str], rounds: int) -> None:
    """Measure and print a row for the help of every command and group."""
    names = [name for name, _ in walk(click.Context(root, info_name="swarmd")) if name]
    commands = {f"{name} --help": [*program, *name.split(), "--help"] for name in names}
    times = _measure_in_turns(commands, environment, rounds)
    _print_table(dict(sorted(times.items(), key=lambda row: row[1], reverse=True)))


def _measure_in_turns(
    commands: dict[str, list[str]], environment: dict[str, str], rounds: int
) -> dict[str, tuple[float, float]]:
    """Run each command once in each round, so that a busy moment slows all of them alike."""
    taken: dict[str, list[float]] = {name: [] for name in commands}
    for _ in range(rounds):
        for name, command in commands.items():
            taken[name].append(_measure_once(command, environment))
    return {name: (min(times), median_high(times)) for name, times in taken.items()}


def _print_table(times: dict[str, tuple[float, float]]) -> None:
    print(f"{'CPU ms':36} {'least':>8} {'median':>8}")
    for name, (least, median) in times.items():
        print(f"{name:36} {least:8.0f} {median:8.0f}")


def main() -> None:
    """Run and print."""
    parser = argparse.ArgumentParser(description="CPU of a whole command")
    parser.add_argument("--program", help="an installed swarmd instead of this checkout")
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--help-rounds", type=int, default=5)
    options = parser.parse_args()
    program = [options.program] if options.program else [sys.executable, "-m", "swarmd"]
    for package in (swarmd, click, yaml):
        assert package.__file__ is not None
        compileall.compile_dir(Path(package.__file__).parent, quiet=1)
    with tempfile.TemporaryDirectory() as folder:
        compose_file = Path(folder) / "compose.yml"
        compose_file.write_text(COMPOSE_FILE)
        with serving(Path(folder), answers()) as canned:
            environment = {**os.environ, "SWARMD_HOST": canned.host}
            environment.pop("PYTHONDONTWRITEBYTECODE", None)
            report(environment, compose_file, program, options.rounds)
            report_help(environment, program, options.help_rounds)


if __name__ == "__main__":
    main()
