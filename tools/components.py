"""List what an unpacked package bundles, with versions and licences, as tab-separated values.

Usage: `python -m tools.components ROOT`.  It fails if a component comes without the text of its licence.
"""

import re
import sys
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

from swarmd.packager import sources
from swarmd.packager.runtime import LICENCES, SITE_PACKAGES

_RUNTIME = Path("usr/lib/swarmd")
_SITE = _RUNTIME / SITE_PACKAGES
_CONSOLE_LIBRARIES = _SITE / "swarmd/console/static/vendor"
_UNNAMED_LICENCE = "see its text"
#: The licences of the components whose metadata does not name one.
_LICENCES = {
    "@xterm/addon-fit": "MIT",
    "@xterm/xterm": "MIT",
    "htm": "Apache-2.0",
    "preact": "MIT",
    "requests-unixsocket": "Apache-2.0",
}


class _Component(NamedTuple):
    """A row of the list."""

    name: str
    version: str
    licence: str
    #: where the installed package has the licence's text; empty if it lacks one
    text: str


def _list_components(root: Path) -> list[_Component]:
    """Return the components of the package that is unpacked in `root`, sorted by name."""
    components = [
        *_list_python_packages(root),
        *_list_archives(root),
        *_list_console_libraries(root),
    ]
    return sorted(components, key=lambda component: component.name.lower())


def _list_python_packages(root: Path) -> Iterator[_Component]:
    for folder in (root / _SITE).glob("*.dist-info"):
        package = metadata.PathDistribution(folder)
        has_text = any(re.match("(?i)licen[cs]e|copying", path.name) for path in folder.iterdir())
        text = f"/{folder.relative_to(root)}" if has_text else ""
        yield _Component(package.name, package.version, _read_licence(package), text)


def _read_licence(package: metadata.Distribution) -> str:
    """Return the licence's name from the most exact field that has it."""
    fields = package.metadata
    for value in (*fields.get_all("License-Expression", ()), *fields.get_all("License", ())):
        if "\n" not in value:  # Some packages put the whole text there.
            return str(value)
    names = [
        classifier.rpartition(" :: ")[2]
        for classifier in fields.get_all("Classifier", ())
        if classifier.startswith("License ::")
    ]
    return ", ".join(names) or _LICENCES.get(package.name, _UNNAMED_LICENCE)


def _list_archives(root: Path) -> Iterator[_Component]:
    mark = root / _SITE / sources.FILES_FOLDER / sources.ARCHITECTURE_FILE
    archives = sources.read_archives(mark.read_text())
    for archive in (*archives.python, archives.restic):
        folder = _RUNTIME / LICENCES / archive.name
        text = f"/{folder}" if any((root / folder).glob("*")) else ""
        yield _Component(archive.name, archive.version, archive.licence, text)


def _list_console_libraries(root: Path) -> Iterator[_Component]:
    script = Path(__file__).with_name("vendor-console").read_text()
    for stem, name, version in re.findall(r"(?m)^take (\S+) (\S+)@(\S+)", script):
        path = _CONSOLE_LIBRARIES / f"{stem}.LICENSE"
        text = f"/{path}" if (root / path).exists() else ""
        yield _Component(name, version, _LICENCES.get(name, _UNNAMED_LICENCE), text)


def main(root: Path) -> None:
    """Print the list, or exit with the names of the components that lack a licence."""
    components = _list_components(root)
    if unlicensed := [component.name for component in components if not component.text]:
        sys.exit(
            f"components: the package lacks the licence of {', '.join(unlicensed)}. "
            "Bundle the licence or exclude the component, in swarmd/packager/runtime.py."
        )
    for row in (_Component._fields, *components):
        print(*row, sep="\t")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
