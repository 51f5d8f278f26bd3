"""Where a deployment's messages go."""

from collections.abc import Callable
from typing import NamedTuple


class Messages(NamedTuple):
    """Each callback gets one message, without a final line break."""

    progress: Callable[[str], None]
    warn: Callable[[str], None]


#: For a rehearsal: the deployment itself says it all.
SILENT = Messages(lambda _: None, lambda _: None)
