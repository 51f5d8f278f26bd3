"""Runs `swarmd`, and writes a line for each import: the module, its importer, and the thread.

python tests/import_trace.py FILE daemon ...
"""

import importlib._bootstrap
import sys
import threading
from pathlib import Path


def read_trace(path: Path) -> dict[str, tuple[str, str]]:
    lines = map(str.split, path.read_text().splitlines())
    return {name: (importer, thread) for name, importer, thread, *_ in lines}


def format_chain(trace: dict[str, tuple[str, str]], name: str) -> str:
    chain = [name]
    while chain[0] in trace and trace[chain[0]][0] not in chain:
        chain.insert(0, trace[chain[0]][0])
    return " -> ".join(chain)


def main() -> None:
    load = importlib._bootstrap._load_unlocked

    def load_traced(spec):
        frame = sys._getframe(1)
        while "importlib" in frame.f_code.co_filename:
            frame = frame.f_back
        file.write(f"{spec.name} {frame.f_globals['__name__']} {threading.current_thread().name}\n")
        return load(spec)

    file = Path(sys.argv.pop(1)).open("w", buffering=1)  # noqa: SIM115 - until the process ends
    importlib._bootstrap._load_unlocked = load_traced
    importlib.import_module("swarmd.__main__").main()


if __name__ == "__main__":
    main()
