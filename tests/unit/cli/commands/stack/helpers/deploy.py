"""The helpers of `test_deploy` that other tests use too."""

from tests.unit.cli.objects import node

INFO = {"Swarm": {"NodeID": node()["ID"], "ControlAvailable": True}}
