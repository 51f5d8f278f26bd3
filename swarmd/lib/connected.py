"""Finds the connected sets in a graph of names."""

from collections.abc import Sequence


def find_connected(links: Sequence[tuple[str, str]]) -> list[frozenset[str]]:
    """Return the sets of names that these pairs link, directly or not."""
    sets: dict[str, set[str]] = {}
    for pair in links:
        smaller, larger = sorted((sets.setdefault(name, {name}) for name in pair), key=len)
        if smaller is not larger:
            larger |= smaller
            sets |= dict.fromkeys(smaller, larger)
    # All members of a set refer to the same object, so its identity removes the duplicates.
    distinct = {id(names): names for names in sets.values()}
    return sorted(map(frozenset, distinct.values()), key=min)
