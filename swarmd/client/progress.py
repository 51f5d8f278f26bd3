"""Reports progress while a blocking step takes long."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

from swarmd.lib.golang import size_text

_INTERVAL_S = 10.0


@contextlib.contextmanager
def report_progress(say: Callable[[str], None], state: str | Callable[[], str]) -> Iterator[None]:
    """Say the state and the elapsed time at intervals, from another thread.  A quick step is silent."""
    done = threading.Event()
    started_at = time.perf_counter()

    def report() -> None:
        while not done.wait(_INTERVAL_S):
            text = state if isinstance(state, str) else state()
            say(f"  {text} ({time.perf_counter() - started_at:.0f} s)")

    thread = threading.Thread(target=report, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@contextlib.contextmanager
def report_upload(say: Callable[[str], None], chunks: Iterator[bytes]) -> Iterator[Iterator[bytes]]:
    """Yield the same chunks, and report how much of them is sent, even while the upload stalls."""
    sent_bytes = 0

    def count() -> Iterator[bytes]:
        nonlocal sent_bytes
        for chunk in chunks:
            yield chunk
            sent_bytes += len(chunk)

    with report_progress(say, lambda: f"{size_text(sent_bytes)} sent"):
        yield count()
