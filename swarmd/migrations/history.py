"""The rules by which the log entries of earlier versions became events of the history.

Each manager derives the history from the log, and one may have replayed an entry long before another
does.  So an entry is always recorded by the rules of the feature level at which it was written.
"""

_HISTORY_LEVEL = 6
_CROWDING_LEVEL = 8
_ROUTINE_LEVEL = 10


def has_history(level: int) -> bool:
    """Whether changes are recorded at all."""
    return level >= _HISTORY_LEVEL


def limits_crowding(level: int) -> bool:
    """Whether an event that would crowd out those of others goes into the log of tasks."""
    return level >= _CROWDING_LEVEL


def files_routine_with_tasks(level: int) -> bool:
    """Whether the events of schedules and of the autoscaler go into the log of tasks."""
    return level >= _ROUTINE_LEVEL
