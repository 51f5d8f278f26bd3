"""The label that lists a container's *private* secrets, which only its program may read.

The spec cannot name their owner, because only a node sees the image, and so knows the program's
user.  The label's value is a JSON list of the secrets' targets, as the spec has them.
"""

import json
from collections.abc import Iterable, Mapping

import msgspec

PRIVATE_SECRETS_LABEL = "io.swarmd.private-secrets"


def format_private_targets(targets: Iterable[str]) -> str:
    """Return the label's value for these targets."""
    return json.dumps(sorted(targets))


def read_private_targets(labels: Mapping[str, str]) -> list[str]:
    """Return the targets that a container's labels list.

    A value that is no such list names no target, so the files keep the owners of the spec.
    """
    try:
        return msgspec.json.decode(labels.get(PRIVATE_SECRETS_LABEL, "[]"), type=list[str])
    except msgspec.DecodeError:
        return []
