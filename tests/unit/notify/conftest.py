"""A simulated swarm for each test."""

from tests.unit.problems.conftest import shop

__all__ = ["shop"]
