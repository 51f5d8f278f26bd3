"""The node labels that show `Node.homes` and `Node.old_copies`, and by which a user changes them.

No decision of the leader reads them.  `lint-imports` lists who may import this module, and why.
"""

from collections.abc import Mapping

from swarmd.model.settings import home_service

OLD_COPY = "swarmd.old-copy."


def old_copy_label(volume: str) -> str:
    """The label of a node whose volume of this name a move or a restore has left behind.

    A home's label has the name of a service.  This one outlasts the service, as the volume does.
    """
    return OLD_COPY + volume


def make_data_labels(homes: Mapping[str, str], old_copies: Mapping[str, str]) -> dict[str, str]:
    """The labels that show these homes and old copies."""
    return {**homes, **{old_copy_label(name): text for name, text in old_copies.items()}}


def read_homes(labels: Mapping[str, str]) -> dict[str, str]:
    """The homes that these labels name."""
    return {label: text for label, text in labels.items() if home_service(label)}


def read_old_copies(labels: Mapping[str, str]) -> dict[str, str]:
    """The old copies that these labels name."""
    return {
        label.removeprefix(OLD_COPY): text
        for label, text in labels.items()
        if label.startswith(OLD_COPY)
    }


def without_data_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """The labels that name neither."""
    return {
        label: text
        for label, text in labels.items()
        if not (home_service(label) or label.startswith(OLD_COPY))
    }
