"""The helpers of `test_wire` that other tests use too."""

from swarmd.ca.crypto import X509Crypto
from swarmd.gossip.messages import (
    Ack,
    Digest,
    GossipMember,
    Message,
    Nack,
    News,
    Ping,
    PingRequest,
    Rows,
    Status,
)
from swarmd.ports import Address
from tests.unit.gossip.swarm import SeededRandom

CRYPTO = X509Crypto()
RANDOM = SeededRandom(1)
KEYS = [bytes([number]) * 32 for number in range(5)]
MEMBER = GossipMember("n1", Address("10.0.0.1:7946"), 3, Status.SUSPECT, b"meta")
MESSAGES: list[Message] = [
    Ping(1, "n1"),
    Ack(2),
    PingRequest(3, "n1", Address("10.0.0.1:7946")),
    Nack(4),
    News(MEMBER, "n2"),
    Digest(2**64 - 1),
    Rows((MEMBER, MEMBER), wants_reply=True),
]
