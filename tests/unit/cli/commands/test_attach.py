"""What `swarmd run` says when its command's node is removed."""

from types import SimpleNamespace

import pytest

from swarmd.cli.commands.daily.attach import OneOff
from swarmd.errors import UnavailableError


@pytest.mark.parametrize("state", ["running", "orphaned"])
def test_the_result_on_a_removed_node_is_unknown(state: str) -> None:
    service = {"ID": "s1"}
    task = {"NodeID": "n2", "DesiredState": "shutdown", "Status": {"State": state}}
    client = SimpleNamespace(find={"/services/s1": service}.get, delete=lambda _: None)
    target = SimpleNamespace(client=client, list_tasks=lambda _: [task])
    with pytest.raises(UnavailableError, match="node is gone, and its result is unknown"):
        OneOff(target, service, "web-run", {"rm": False}).run()
