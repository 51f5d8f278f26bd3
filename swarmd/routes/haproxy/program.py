"""Finds the installed HAProxy, and reads its errors."""

import re
import shutil

from swarmd.errors import ProgramError
from swarmd.lib.printable import one_line


def find_program() -> str:
    """Its path.  Raises ProgramError."""
    found = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin")
    if found is None:
        raise ProgramError("HAProxy is not installed: install the package haproxy")
    return found


def parse_alert(errors: str) -> str:
    """The first alert, without the place in the file.  HAProxy 3 continues it in the next line."""
    errors = re.sub(r": *\n *", ": ", errors)
    alert = re.search(r"\[ALERT\][^:]*: (?:config : )?(?:parsing \[.*?\] ?: )?([^\n[]*.*)", errors)
    return one_line((alert[1] if alert else errors).strip()[:300])
