"""Sizes the rounds of the control loop by the time that the last one took.

A round is one turn of the event loop, in which Raft and gossip send no heartbeat.  A fixed size
that suits a fast host would cost the leader its office on a throttled one.
"""

from swarmd.ports import Seconds

#: How long a round should take.
ROUND_S: Seconds = 0.025
#: The bounds of a round's size, in the tasks that it examines.  A new leader knows nothing of its
#: speed, and begins with the fewest.
FEWEST_TASKS = 16
MOST_TASKS = 400


def choose_limit(limit: int, task_count: int, took_s: Seconds) -> int:
    """Return the size of the next round, after one that had `limit`, and examined `task_count`."""
    next_limit = min(2 * limit, MOST_TASKS)
    if took_s * next_limit > ROUND_S * task_count:
        next_limit = int(ROUND_S * task_count / took_s)
    return max(FEWEST_TASKS, next_limit)
