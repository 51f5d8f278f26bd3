"""Which `haproxy.service` the package disables."""

import re
import subprocess
from pathlib import Path

import pytest

POSTINST = Path(__file__).parents[3] / "packaging/deb/postinst"


@pytest.mark.parametrize(
    ("program", "output", "is_unused"),
    [
        ("systemctl", "DropInPaths=/run/systemd/system/service.d/zzz-lxc.conf", True),
        ("systemctl", "DropInPaths=/usr/lib/systemd/system/haproxy.service.d/site.conf", False),
        ("dpkg-divert", "diversion of /etc/haproxy/haproxy.cfg to /etc/x by site", False),
        ("dpkg", "missing     /usr/share/doc/haproxy/README", True),
        ("dpkg", "missing   c /etc/haproxy/haproxy.cfg", False),
        ("dpkg", "??5?????? c /etc/haproxy/haproxy.cfg", False),
        ("apt-mark", "", False),
    ],
)
def test_an_haproxy_that_anybody_has_configured_is_left_alone(
    tmp_path: Path, program: str, output: str, is_unused: bool
) -> None:
    outputs = {"apt-mark": "haproxy", "systemctl": "", "dpkg-divert": "", "dpkg": ""}
    for name, text in (outputs | {program: output}).items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho '{text}'\n")
        (tmp_path / name).chmod(0o755)
    function = re.search(r"(?ms)^is_haproxy_unused\(\) .*?^}", POSTINST.read_text())[0]
    command = ["sh", "-c", f"{function}\nis_haproxy_unused"]
    ended = subprocess.run(command, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, check=False)
    assert (ended.returncode == 0) is is_unused
