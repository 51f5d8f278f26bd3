"""Each command is typed by `tests/sim/commands`, or has a reason why it cannot touch a volume there."""

import click

from swarmd.cli.main import root
from tests.house.tree import ROOT
from tests.sim.commands.sequences import STEPS, TYPED
from tests.unit.cli.helpers.help import list_subcommands, walk

#: By reason.  A group's name stands for all its commands.
EXEMPT = {
    "it only reads": """app export, app ls, app search, app show, completion, doctor, history, import,
        logs, node inspect, node logs, node ls, node ps, ps, route ca, route logs, route ls,
        service explain, service inspect, service logs, service ls, service ps, service runs,
        stack check, stack config, stack diff, stack history, stack logs, stack ls, stack plan,
        stack ps, stack schema, stack services, stats, status, task explain, top, version,
        volume backups, volume ls, volume ps, whatif""",
    "it changes no service, node or volume": """config, secret, network, notify, registry, token,
        user, pull, stack limit, swarm ca, swarm join-token, swarm unlock, swarm unlock-key,
        node readmit, swarm update, swarm reset-time, swarm transfer-leadership""",
    "it changes only the user's machine": "context, front, package, remote",
    "it starts a program, which the simulator cannot": "console, daemon, exec, cp, forward",
    "it works on a host, by ssh or as root; tests/real/install and data run it": """node add,
        node reboot, node upgrade, node vacate, swarm hand-back, volume pool""",
    "it only starts or stops a follower, whose deployments `via branch` makes": "stack follow",
    "it writes specs as `up` and `service update` do, and moves no slot": """service create,
        stack deploy, service abort, service pause, service promote, service resume, service run,
        rebalance""",
    "`up --ttl` does the same; the simulator's workload of previews has more": "stack ttl",
    "it stops a slot as a backup does, and writes nothing": "volume export",
    "the swarm has one manager; `python -m swarmd.sim` changes several": """swarm init, recover,
        node promote, node demote""",
}


def list_commands() -> set[str]:
    contexts = walk(click.Context(root, info_name="swarmd"))
    return {name for name, context in contexts if not list_subcommands(context)}


def test_each_command_is_typed_or_exempt() -> None:
    steps = [
        step.format(db="db", up="up").removeprefix("swarmd ")
        for step in STEPS
        if step.startswith("swarmd ")
    ]
    exempt = [" ".join(name.split()) for names in EXEMPT.values() for name in names.split(",")]
    commands = list_commands()
    typed = {
        name for name in commands for step in (*steps, *TYPED) if f"{step} ".startswith(f"{name} ")
    }
    excused = {name for name in commands for group in exempt if f"{name} ".startswith(f"{group} ")}
    assert commands - typed - excused == set(), "add a step to STEPS, or a reason to EXEMPT"
    assert typed & excused == set()
    assert [g for g in exempt if not any(f"{name} ".startswith(f"{g} ") for name in commands)] == []


def test_the_user_types_what_the_table_says() -> None:
    source = "".join(
        (ROOT / f"tests/sim/commands/{name}.py").read_text() for name in ("user", "ways")
    )
    assert [name for name in TYPED if name.rpartition(" ")[2] not in source] == []
