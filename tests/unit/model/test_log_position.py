"""A log that is read again from a position gives each line once."""

from hypothesis import given
from hypothesis import strategies as st

from swarmd.model.log_position import LogCursor, LogPosition


@given(st.lists(st.integers(1, 6), max_size=12), st.lists(st.integers(0, 12)), st.booleans())
def test_each_line_comes_once_whatever_its_time_and_wherever_reads_break_off(
    times: list[int], read_lengths: list[int], is_since_applied: bool
) -> None:
    position = None
    received = []
    for length in (*read_lengths, len(times)):
        since = position.at if position and is_since_applied else 0
        first = next((index for index, at in enumerate(times) if at >= since), len(times))
        cursor = LogCursor(position)
        read = list(enumerate(times))[first : first + length]
        received += [index for index, at in read if cursor.advance(at)]
        position = cursor.position
    assert received == list(range(len(times)))


def test_no_line_is_taken_for_a_repeat_after_the_position_was_rotated_away() -> None:
    cursor = LogCursor(LogPosition(at=5, count=3))
    assert all(map(cursor.advance, (8, 8, 7, 9)))
