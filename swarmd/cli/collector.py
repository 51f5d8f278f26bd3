"""Paces the garbage collector, so that most commands end before it runs.

Imports make many objects and hardly any garbage.  The daemon sets its own pace later.
"""

import gc

_MIN_THRESHOLD = 50_000


def pause() -> None:
    """Collect nothing while the command is imported."""
    gc.set_threshold(0)


def resume() -> None:
    """Enable collection again if it is paused, at twice the imports' number of objects or more."""
    if gc.get_threshold()[0] == 0:
        gc.set_threshold(max(_MIN_THRESHOLD, 2 * gc.get_count()[0]))
