"""A fact is written down once: two copies drift apart."""

import ast
import re
import tomllib
from collections import defaultdict

from tests.house.tree import ROOT, files, name_of, parsed

#: Labels and options, sockets, and the ports of a node.
FACT = re.compile(r"(com\.docker|swarmd)\.[a-z_.-]*[a-z]|unix:///\S+|2377|4789|7946|7953|51820")


def test_labels_sockets_and_ports_are_written_in_one_module_each() -> None:
    homes = defaultdict(set)
    for file in files():
        if name_of(file).startswith("swarmd.sim."):
            continue  # it plays the world outside
        for node in ast.walk(parsed(file)):
            if isinstance(node, ast.Constant) and FACT.fullmatch(str(node.value)):
                homes[node.value].add(name_of(file))
    assert homes[4789] == {"swarmd.defaults"}
    assert {fact: names for fact, names in homes.items() if len(names) > 1} == {}


def test_the_architecture_page_shows_the_enforced_layers() -> None:
    linter = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]
    section = (ROOT / "docs/design/architecture.md").read_text().split("## Layers")[1]
    shown = [line.strip().split("  ")[0] for line in section.split("\n\n")[1].splitlines()]
    assert shown == linter["contracts"][0]["layers"]
