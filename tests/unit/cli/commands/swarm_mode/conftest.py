"""A swarm of three hosts for each test."""

import pytest

from tests.unit.cli.commands.swarm_mode.helpers.listed import Listed


@pytest.fixture
def swarm() -> Listed:
    return Listed()
