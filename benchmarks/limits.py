"""What inputs at and beyond the limits cost, in CPU milliseconds.

    python -m benchmarks.limits [specs] [files] [--rows N]

For a spec: the API's decoding and check, and the longest of the leader's rounds and autoscaling decisions.
Specs that are refused run too, as if an older version had stored them.
"""

import argparse
import contextlib
import time
from collections.abc import Callable
from functools import partial

import msgspec

from benchmarks.control_speed import Unthinking, rounds
from swarmd.compose.check import checked
from swarmd.daemon.main import calm_collector
from swarmd.errors import InvalidArgumentError
from swarmd.importing.output import stack_file
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.settings import PREFER
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.validation.pitfalls import pitfalls
from swarmd.wire.service import decode_spec
from tests.unit.api.fake_cluster import NEWEST_API
from tests.unit.compose.helpers.budget import MULTIPLYING, load
from tests.unit.dispatcher.cluster import spec
from tests.unit.dispatcher.control.helpers.large_specs import (
    TOO_LARGE,
    WIDE,
    check,
    container,
    placed,
    ports,
    spreading,
    timetable,
    variables,
)

NOW = 1_800_000_000 * 10**9


def timed(work: Callable[[], object]) -> float:
    """CPU milliseconds until it ends or refuses."""
    began = time.process_time()
    with contextlib.suppress(InvalidArgumentError):
        work()
    return (time.process_time() - began) * 1e3


def largest_specs() -> dict[str, ServiceSpec]:
    """Each fills one limit with what costs most."""
    optional = "".join(f"{chr(0x100 + n)}?" for n in range(250))
    hosts = ",".join(f"10.{n // 250}.{n % 250}.1" for n in range(2700))
    return {
        "5,000 variables, 1 MiB": variables(5000, "x" * 195),
        "5,000 labels": spec(labels={f"l{n}": "x" for n in range(5000)}),
        "5,000 mounts": container(mounts=tuple(Mount(target=f"/{n}") for n in range(5000))),
        "17,000 ports": ports(17_000),
        "17,000 host ports, global": ports(17_000, "host", replicas=None),
        "100 unknown settings": spec(labels={f"swarmd.restart-x{n}": "" for n in range(100)}),
        "200 terms": placed(*_others(200)),
        "16 of them on topology": placed(
            *(f"node.id {'MAX_PER' if n < 16 else '!='} {n + 1}" for n in range(200))
        ),
        "2,700 addresses": placed(f"node.ip !in ({hosts})"),
        "200 preferences": spec(100, labels={PREFER: ";".join(_others(200))}),
        "200 spreads": spreading(*(f"node.labels.x{n}" for n in range(200))),
        "wide classes": placed(WIDE),
        "250 optional characters": placed(f"node.id !~ {optional}"),
        "100 bounded repeats": placed("node.id =~ " + ".{,1}" * 100),
        "39 regular expressions": placed(*(f"node.id !~ {n}" for n in range(39))),
        "50 rare times": timetable(50, "{} 8 * 2 1#5", "Europe/Berlin"),
        "550 templates": variables(550, "{{.Service.Name}}"),
        "a long loop": variables(1, '{{range 1600}}{{printf "%q" "a"}}{{end}}'),
        "long quoting": variables(1, '{{printf "%60000s" "" | printf "%+q"}}'),
    }


def _others(count: int) -> list[str]:
    return [f"node.hostname != x{n}" for n in range(count)]


def _admit(body: bytes) -> None:
    wanted = decode_spec(body, NEWEST_API)
    check(wanted)
    pitfalls(wanted)


def specs(rows: int | None) -> None:
    """Print a row for each spec."""
    print(f"{'':42} {'check':>7} {'3 nodes':>8} {'100':>8}")
    accepted = {"a plain spec": spec(), **largest_specs()}
    refused = {f"refused: {name}": one for name, one in TOO_LARGE.items()}
    for name, wanted in list(accepted.items())[:rows] + list(refused.items())[:rows]:
        row = f"{name:42} {timed(partial(_admit, msgspec.json.encode(wanted))):7.0f}"
        for nodes in (3, 100):
            cluster = Unthinking(nodes=nodes)
            rounds(cluster)
            cluster.deploy(wanted)
            turns = [max(pair) for pair in rounds(cluster)]
            if policy := policy_of(wanted):
                turns.append(timed(partial(policy.scheduled, NOW + nodes * 10**9)))
            row += f" {max(turns):8.0f}"
        print(row)


def _check_stack(count: int) -> None:
    line = "  s{0}: {{image: busybox, expose: [80], container_name: s{0}}}\n"
    checked(load({"0.yml": "services:\n" + "".join(map(line.format, range(count)))}))


def _import(count: int) -> None:
    pair = (
        "---\nkind: Pod\nmetadata: {name: s#, labels: {app: s#}}\n"
        "spec: {containers: [{name: a, image: busybox}]}\n---\nkind: Service\nmetadata: {name: s#}\n"
        "spec: {type: NodePort, selector: {app: s#}, ports: [{port: 80, nodePort: 1#}]}\n"
    )
    stack = Stack("files")
    import_files(stack, [("all.yml", "".join(pair.replace("#", str(n)) for n in range(count)))])
    stack_file(stack)


def files(rows: int | None) -> None:
    """Print how long refusals take, and how the time grows."""
    for name, texts in list(MULTIPLYING.items())[:rows]:
        print(f"{'refused: ' + name:42} {timed(partial(load, texts)):7.0f}")
    for what, work, counts in (
        ("stack check", _check_stack, (500, 5000)),
        ("import", _import, (150, 1500)),
    ):
        for count in counts[:rows]:
            print(f"{f'{what}, {count} services':42} {timed(partial(work, count)):7.0f}")


def main() -> None:
    """Run and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", default=("specs", "files"))
    parser.add_argument("--rows", type=int, help="only the first rows of each kind")
    options = parser.parse_args()
    calm_collector()
    for part in options.parts:
        {"specs": specs, "files": files}[part](options.rows)


if __name__ == "__main__":
    main()
