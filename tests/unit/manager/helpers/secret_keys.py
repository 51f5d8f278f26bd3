"""The helpers of `test_secret_keys` that other tests use too."""

from swarmd.model.ids import RequestID, SecretID
from swarmd.model.payload import PayloadSpec, Secret
from swarmd.store.entry import Change
from swarmd.store.sequencer import Write
from tests.unit.daemon.swarm import Swarm

KEY = b"the key that seals a secret, 32."
SECRET = Secret(id=SecretID("s"), spec=PayloadSpec(name="pw", labels={}), sealed=b"sealed", key=KEY)


async def write(swarm: Swarm, *changes: Change) -> None:
    assert swarm.first.daemon is not None
    await swarm.first.daemon.write(
        Write(request_id=RequestID(""), principal="test", decide=lambda _view, _now: changes)
    )
