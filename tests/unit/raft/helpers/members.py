"""The helpers of `test_members` that other tests use too."""

from swarmd.raft.interface import RaftConfig

SMALL = RaftConfig(
    journal_step_bytes=4096,
    segment_bytes=1 << 16,
    snapshot_interval=50,
    keep_entries=10,
    piece_bytes=500,
    unsent_bytes=2000,
)
