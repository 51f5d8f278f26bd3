"""The node labels that show `Node.homes` and `Node.old_copies`, and by which a user changes them.

A replica's *home* is the node that has its data.  An *old copy* is a volume whose data has since
continued on another node.

The leader decides by those two fields, and never by the labels.  `lint-imports` lists who may
import this module, and why.
"""

from collections.abc import Mapping

from swarmd.model.settings import home_service

OLD_COPY = "swarmd.old-copy."


def old_copy_label(volume: str) -> str:
    """Return the label of a node on which a move or restore has left this volume behind.

    Unlike a home's label, this label is named after the volume and not after a service, because the
    old copy outlasts the service.
    """
    return OLD_COPY + volume


def make_data_labels(homes: Mapping[str, str], old_copies: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that show these homes and old copies."""
    return {**homes, **{old_copy_label(name): text for name, text in old_copies.items()}}


def read_homes(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the homes that these labels name."""
    return {label: text for label, text in labels.items() if home_service(label)}


def read_old_copies(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the old copies that these labels name."""
    return {
        label.removeprefix(OLD_COPY): text
        for label, text in labels.items()
        if label.startswith(OLD_COPY)
    }


def without_data_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that name neither a home nor an old copy."""
    return {
        label: text
        for label, text in labels.items()
        if not (home_service(label) or label.startswith(OLD_COPY))
    }
