"""Delays the garbage collector, so that most commands end before it first runs.

Imports make many objects and hardly any garbage.  The daemon sets its own thresholds later.
"""

import gc

_MIN_THRESHOLD = 50_000


def pause() -> None:
    """Collect nothing while the command is imported."""
    gc.set_threshold(0)


def resume() -> None:
    """Enable collection again if it is paused.

    The new threshold is at least twice the number of objects that the imports have allocated.
    Otherwise those objects alone would trigger a collection at once.
    """
    is_paused = gc.get_threshold()[0] == 0
    if is_paused:
        allocated_objects = gc.get_count()[0]
        gc.set_threshold(max(_MIN_THRESHOLD, 2 * allocated_objects))
