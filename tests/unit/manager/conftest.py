"""Whole daemons on simulated ports."""

from tests.unit.daemon.conftest import scene, swarm

__all__ = ["scene", "swarm"]
