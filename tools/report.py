"""Prints figures that should stay small: `make report`.

None of them fails anything.  A limit on a length leads to squeezed code, so a reader judges them.
"""

import ast
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from statistics import median

ROOT = Path(__file__).parents[1]
_LARGEST = 5


def main() -> None:
    """Print the report."""
    sections = {
        "The product": _describe_code("swarmd"),
        "Tests, benchmarks and tools": _describe_code("tests", "benchmarks", "tools"),
        "Modules of swarmd that are loaded at the start": _describe_imports(),
        "The manual": _describe_manual(),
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


def _list_largest(heading: str, sizes: Mapping[str, int]) -> Iterator[str]:
    yield f"{heading}:"
    for name, size in Counter(sizes).most_common(_LARGEST):
        yield f"{size:7} {name}"


if __name__ == "__main__":
    main()
