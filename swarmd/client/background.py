"""Does optional work while a command waits for something else."""

import contextlib
import threading
from collections.abc import Callable, Iterator

_OPTIONAL_WORK_TIMEOUT_S = 2.0


@contextlib.contextmanager
def run_in_background(work: Callable[[], object]) -> Iterator[None]:
    """Do optional work in another thread.  Wait briefly for it, unless the block raises."""
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    yield
    thread.join(_OPTIONAL_WORK_TIMEOUT_S)
