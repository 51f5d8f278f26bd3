"""A command that runs for long must get its garbage collected."""

import subprocess
import sys


def test_the_collector_resumes_once_the_command_is_imported() -> None:
    code = (
        "import atexit, gc, swarmd.cli.main as cli; "
        "atexit.register(lambda: print(gc.get_threshold()[0])); cli.main()"
    )
    printed = subprocess.check_output([sys.executable, "-c", code, "console", "--help"], text=True)
    assert 50_000 <= int(printed.split()[-1]) < 75_000
