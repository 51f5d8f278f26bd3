"""Linux capabilities, as Docker reads them from flags and stack files (docker/cli opts/capabilities.go)."""

from collections.abc import Iterable


def capabilities(names: Iterable[str]) -> list[str]:
    """Return the names sorted, and spelled as in the kernel: "net_admin" → "CAP_NET_ADMIN"."""
    normalised = set[str]()
    for name in names:
        word = name.strip().upper()
        if word in ("ALL", "RESET"):
            normalised.add(word)
        elif word:
            normalised.add(f"CAP_{word.removeprefix('CAP_')}")
    return sorted(normalised)


def effective_capabilities(add: Iterable[str], drop: Iterable[str]) -> tuple[list[str], list[str]]:
    """Normalise both lists: ALL replaces the rest of its list, and adding wins over dropping."""
    added = [name for name in capabilities(add) if name != "RESET"]
    dropped = [name for name in capabilities(drop) if name != "RESET"]
    added = ["ALL"] if "ALL" in added else added
    dropped = ["ALL"] if "ALL" in dropped else dropped
    return added, [name for name in dropped if name not in added]
