"""The doctor's probes of the kernel are valid commands."""

import pytest

from swarmd.health.doctor.collect import missing_features
from swarmd.linux.networking.kernel import LinuxKernel

pytestmark = pytest.mark.real


async def test_a_kernel_that_runs_the_mesh_lacks_nothing():
    assert await missing_features(LinuxKernel()) == ()
