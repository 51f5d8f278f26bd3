"""What PyInstaller puts into the folder `swarmd`; `tools/package` runs it."""

from PyInstaller.utils.hooks import collect_data_files, collect_submodules, copy_metadata

analysis = Analysis(
    ["../swarmd/__main__.py"],
    # Commands are imported by name, from tables; so are the plugins of Apprise, the providers of
    # lexicon, and dnspython's types of records.
    hiddenimports=[
        *collect_submodules("swarmd.cli"),
        *collect_submodules("apprise"),
        *collect_submodules("lexicon._private.providers"),
        *collect_submodules("dns.rdtypes"),
    ],
    # What nothing here calls, though something imports it.
    excludes=[
        "swarmd.sim",
        "distutils",
        "multiprocessing",
        "pydoc",
        "pygments",
        "readline",
        "setuptools",
        "uvloop._testbase",
    ],
    # The licences of all that is inside, and the console's files.
    datas=[
        *copy_metadata("swarmd", recursive=True),
        ("../swarmd/console/static", "swarmd/console/static"),
        *collect_data_files("apprise"),
        *collect_data_files("tldextract"),
    ],
    runtime_hooks=[f"{SPECPATH}/environment.py"],
    # As source text: swarmd/raft/pinned.py reads it at every start, here as in a checkout.
    # Apprise finds its plugins by the names of their source files.
    module_collection_mode={"pysyncobj": "py", "apprise": "py"},
    # Modules as files: out of an archive, each would be unpacked again by every command.
    noarchive=True,
)
# PyInstaller's own, for modules that look at themselves and at others: every command would pay for them.
scripts = [entry for entry in analysis.scripts if not entry[0].startswith("pyi_rth_")]
program = EXE(PYZ(analysis.pure), scripts, exclude_binaries=True, name="swarmd")
# The host's: Debian 12's ask for a newer C library than all the rest, and every host of apt has them.
theirs = ("libexpat.so", "libstdc++.so", "libgcc_s.so")
libraries = [entry for entry in analysis.binaries if not entry[0].startswith(theirs)]
# Where it was built is nobody's business.
data = [entry for entry in analysis.datas if not entry[0].endswith("/direct_url.json")]
COLLECT(program, libraries, data, strip=True, name="swarmd")
