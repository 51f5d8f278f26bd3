"""List what an unpacked package bundles, with versions and licences, as tab-separated values.

Usage: `python -m tools.components ROOT`, with the Python that built the package.
It fails if a component comes without the text of its licence.
"""

import re
import sys
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

_BUNDLE = Path("usr/lib/swarmd/_internal")
_COPYRIGHT = Path("usr/share/doc/swarmd/copyright")
_CONSOLE_LIBRARIES = _BUNDLE / "swarmd/console/static/vendor"
_UNNAMED_LICENCE = "see its text"
#: The licences of the components whose metadata does not name one.
_LICENCES = {
    "@xterm/addon-fit": "MIT",
    "@xterm/xterm": "MIT",
    "htm": "Apache-2.0",
    "libbz2": "bzip2-1.0.6",
    "libcrypto": "Apache-2.0",
    "libffi": "MIT",
    "liblzma": "public domain",
    "libpython3": "Python-2.0",
    "libsqlite3": "public domain",
    "libssl": "Apache-2.0",
    "libuuid": "BSD-3-Clause",
    "libz": "Zlib",
    "preact": "MIT",
    "requests-unixsocket": "Apache-2.0",
    "restic": "BSD-2-Clause",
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
    launcher = _Component(
        "PyInstaller's bootloader",
        metadata.version("pyinstaller"),
        "GPL-2.0-or-later WITH Bootloader-exception",
        "not required",
    )
    components = [
        launcher,
        *_list_python_packages(root),
        *_list_debian_files(root),
        *_list_console_libraries(root),
    ]
    return sorted(components, key=lambda component: component.name.lower())


def _list_python_packages(root: Path) -> Iterator[_Component]:
    declared = set()
    for folder in (root / _BUNDLE).glob("*.dist-info"):
        package = metadata.PathDistribution(folder)
        declared.add(package.name)
        has_text = any(re.match("(?i)licen[cs]e|copying", path.name) for path in folder.iterdir())
        text = f"/{folder.relative_to(root)}" if has_text else ""
        yield _Component(package.name, package.version, _read_licence(package), text)

    # PyInstaller follows optional imports into any package of the build's environment.
    owners = metadata.packages_distributions()
    modules = {path.name.partition(".")[0] for path in (root / _BUNDLE).iterdir()}
    for name in {name for module in modules for name in owners.get(module, ())} - declared:
        yield _Component(name, metadata.version(name), _UNNAMED_LICENCE, "")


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


def _list_debian_files(root: Path) -> Iterator[_Component]:
    """Read the sections that tools/package and tools/get-restic write into the copyright file."""
    section = r"(?ms)^== (\S+)$.*?^This is Debian's build (\S+)\.\s"
    versions = dict(re.findall(section, (root / _COPYRIGHT).read_text()))
    for name in ("restic", *(path.name for path in (root / _BUNDLE).glob("lib*.so*"))):
        licence = _LICENCES.get(name.partition(".")[0], _UNNAMED_LICENCE)
        text = f"/{_COPYRIGHT}" if name in versions else ""
        yield _Component(name, versions.get(name, ""), licence, text)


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
            "Bundle the licence or exclude the component, in packaging/swarmd.spec or tools/package."
        )
    for row in (_Component._fields, *components):
        print(*row, sep="\t")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
