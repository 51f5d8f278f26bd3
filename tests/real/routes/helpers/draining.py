"""The helpers of `test_draining` that other tests use too."""

import contextlib

import pytest

from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.routes.haproxy import process


@pytest.fixture
def proxy(root):
    with contextlib.closing(process.HAProxy(LinuxKernel(), root)) as proxy:
        yield proxy
