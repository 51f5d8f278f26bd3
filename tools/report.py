"""Prints figures that should stay small: `make report`.

None of them fails anything.  A limit on a length leads to squeezed code, so a reader judges them.
"""

import ast
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median

from tools import tiers
from tools.tiers import ROOT, SHARDS, Tier

_LARGEST = 5
#: CI first installs its tools on one processor, and runs lint and the quick tier on the other.
_CI_SETUP_S = 780


def main() -> None:
    """Print the report."""
    sections = {
        "The product": _describe_code("swarmd"),
        "Tests, benchmarks and tools": _describe_code("tests", "benchmarks", "tools"),
        "Modules of swarmd that are loaded at the start": _describe_imports(),
        "The manual": _describe_manual(),
        "Recorded times of the tests": _describe_durations(),
    }
    for heading, lines in sections.items():
        print(heading)
        for line in lines:
            print(f"  {line}")


def _describe_code(*folders: str) -> Iterator[str]:
    files = [file for folder in folders for file in sorted((ROOT / folder).rglob("*.py"))]
    texts = {str(file.relative_to(ROOT)): file.read_text() for file in files}
    lengths = {name: len(text.splitlines()) for name, text in texts.items()}
    functions = [
        node.end_lineno - node.lineno + 1
        for text in texts.values()
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.end_lineno
    ]
    yield f"{len(files)} modules, {sum(lengths.values())} lines"
    yield f"median lines: {median(lengths.values()):g} a file, {median(functions):g} a function"
    yield from _list_largest("the longest files, in lines", lengths)
    modules = Counter(str(Path(name).parent) for name in texts)
    yield from _list_largest("the fullest folders, in modules", modules)


def _describe_imports() -> Iterator[str]:
    for module in ("swarmd.cli.main", "swarmd.daemon.daemon"):
        code = f"import sys, {module}; print(sum(m.startswith('swarmd.') for m in sys.modules))"
        count = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True)
        yield f"{int(count):7} by {module}"


def _describe_manual() -> Iterator[str]:
    for folder in ("guide", "reference", "design"):
        pages = [page.read_text() for page in (ROOT / "docs" / folder).glob("*.md")]
        yield f"docs/{folder}: {len(pages)} pages, {len(' '.join(pages).split())} words"
    for heading in ("In the guide", "In the reference"):
        yield f"{len(list_terms(heading))} terms {heading.lower()}"


def list_terms(heading: str) -> list[str]:
    """Return the terms that the glossary has under this heading."""
    glossary = (ROOT / "docs/reference/words.md").read_text()
    section = glossary.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    cells = re.findall(r"(?m)^\| (.+?) \|", section)[1:]
    return [term for cell in cells for term in cell.split(", ")]


def _describe_durations() -> Iterator[str]:
    durations = tiers.load_durations()
    files = tiers.list_test_files()
    totals = {tier: sum(seconds.values()) for tier, seconds in durations.items()}
    for tier, total in totals.items():
        yield f"{total / 60:7.1f} minutes: {tier}"
    minutes = [(_CI_SETUP_S + seconds) / 60 for seconds in _estimate_shards(files, durations)]
    yield f"CI, by its shard: about {min(minutes):.0f} to {max(minutes):.0f} minutes"
    unrecorded = set(files).difference(*durations.values())
    yield f"{len(unrecorded)} of {len(files)} files have no time; `make test-all RECORD=1` records it"


def _estimate_shards(files: Sequence[str], durations: tiers.Durations) -> Iterator[float]:
    """Yield the seconds that the run of each shard takes."""

    def estimate_tier(tier: str) -> float:
        return sum(tiers.share_time(file, seconds) for file, seconds in durations[tier].items())

    common_s = estimate_tier(Tier.SMOKE) + estimate_tier(Tier.UPGRADE)
    common_s += estimate_tier(tiers.STRIPED) / len(SHARDS)
    booting = set(tiers.list_booting_files())
    costs = tiers.estimate_costs(files, durations)
    shards = tiers.assign_shards(files, durations)
    for shard in SHARDS:
        own = {file for file in files if shards[file] == shard}
        together_s = common_s + sum(costs[file] for file in own - booting)
        longest_s = max((durations[Tier.SLOW].get(file, 0) for file in own - booting), default=0)
        yield max(together_s, longest_s) + sum(costs[file] for file in own & booting)


def _list_largest(heading: str, sizes: Mapping[str, int]) -> Iterator[str]:
    yield f"{heading}:"
    for name, size in Counter(sizes).most_common(_LARGEST):
        yield f"{size:7} {name}"


if __name__ == "__main__":
    main()
