"""Decides how many tasks of a group each branch of the placement preferences gets.

The preferences form a tree with one level for each preference, and a branch for each value of its
label.  A node without the label is in the branch of the empty value.  At each level, the existing
and the new tasks together are divided evenly among the branches.  What a branch cannot take goes to
the others.

Source: swarmkit manager/scheduler/scheduler.go scheduleNTasksOnSubtree, decision_tree.go.
"""

from collections.abc import Callable, Sequence

from swarmd.dispatcher.scheduler.filters import Candidate
from swarmd.model.node import Node

#: A function that places up to a number of tasks on some candidates, and returns how many it
#: placed.
Leaf = Callable[[Sequence[Candidate], int], int]


def spread(
    candidates: Sequence[Candidate], descriptors: Sequence[str], count: int, place: Leaf
) -> int:
    """Spread `count` tasks by calling `place` on the leaves, and return how many were placed."""
    if not descriptors:
        return place(candidates, count)
    branches: dict[str, list[Candidate]] = {}
    for candidate in candidates:
        branches.setdefault(label(descriptors[0], candidate.node), []).append(candidate)
    usable = dict(sorted(branches.items()))
    placed = 0
    while placed < count and usable:
        full = []
        for value, share in _divide_tasks(usable, count - placed):
            accepted = spread(usable[value], descriptors[1:], share, place)
            placed += accepted
            if accepted < share:
                full.append(value)
        if not full:
            break
        for value in full:
            del usable[value]
    return placed


def label(descriptor: str, node: Node) -> str:
    """Return the node's value for `node.labels.X` or `engine.labels.X`.

    Return an empty string if the label is missing, or the descriptor has another form.
    """
    for prefix, labels in (
        ("node.labels.", node.spec.labels),
        ("engine.labels.", node.description.engine.labels if node.description else {}),
    ):
        if descriptor.lower().startswith(prefix):
            return labels.get(descriptor[len(prefix) :], "")
    return ""


def _divide_tasks(branches: dict[str, list[Candidate]], count: int) -> list[tuple[str, int]]:
    """Divide `count` new tasks among the branches; those with the fewest tasks come first."""
    existing = {
        value: sum(candidate.own for candidate in branch) for value, branch in branches.items()
    }
    order = sorted(branches, key=lambda value: (existing[value], value))
    even_share, leftover = divmod(sum(existing.values()) + count, len(order))
    shares = []
    remaining = count
    for position, value in enumerate(order):
        target = even_share + 1 if position < leftover else even_share
        shortfall = max(0, target - existing[value])
        share = min(remaining, shortfall)
        if share:
            shares.append((value, share))
            remaining -= share
    return shares
