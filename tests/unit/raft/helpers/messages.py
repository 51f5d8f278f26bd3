"""The helpers of `test_messages` that other tests use too."""

from swarmd.raft import messages as m
from swarmd.raft.interface import RaftID
from swarmd.raft.membership import Change

ENTRIES = [(b"\0a", 6, 2), (Change("add", RaftID("n9")).command(), 7, 3)]
APPEND = m.Append(3, 5, 2, 4, 1, m.encode_entries(ENTRIES))
EVERY: list[m.Message] = [
    APPEND,
    m.Chunk(3, 4, 1, None),
    m.Chunk(3, 4, 1, m.Piece(9, 2, 100, bytes(32), 0, b"data")),
    m.Ack(3, 1, 8, True, False),
    m.RequestVote(3, 7, 3),
    m.Vote(3),
    m.PreVote(4, 7, 3),
    m.PreVoteYes(4),
    m.Behind(4),
    m.TimeoutNow(3),
    m.Read(3, 1),
    m.ReadOk(3, 1),
]
