"""Finds the installed HAProxy, and reads its errors."""

import re
import shutil

from swarmd.errors import ProgramError
from swarmd.lib.printable import one_line


def find_program() -> str:
    """Return the path of HAProxy.  Raises ProgramError."""
    path = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin")
    if path is None:
        raise ProgramError("HAProxy is not installed: install the package haproxy")
    return path


def parse_alert(errors: str) -> str:
    """Return the first alert in HAProxy's output, without its position in the file.

    HAProxy 3 continues an alert on the next line.
    """
    errors = re.sub(r": *\n *", ": ", errors)
    alert = re.search(r"\[ALERT\][^:]*: (?:config : )?(?:parsing \[.*?\] ?: )?([^\n[]*.*)", errors)
    return one_line((alert[1] if alert else errors).strip()[:300])
