"""Where a deployment's messages go."""

from collections.abc import Callable
from typing import NamedTuple


class Messages(NamedTuple):
    """Each callback gets one message, without a final line break."""

    progress: Callable[[str], None]
    warn: Callable[[str], None]


#: For dry runs, whose messages the real deployment would repeat.
SILENT = Messages(lambda _: None, lambda _: None)
