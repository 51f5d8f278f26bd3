"""A host that has lost its power is not mistaken for another process."""

import os
import subprocess

from tests.real.booted import Host


def test_it_stays_off_when_another_process_gets_its_id(tmp_path):
    host = Host(tmp_path)
    host._process = subprocess.Popen(["true"])
    host._process.wait()
    host._process.pid = os.getpid()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE):
        assert host.is_off()
