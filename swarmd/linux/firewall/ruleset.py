"""Represents nftables tables as values, and computes the transaction from one table to another.

A transaction is atomic for the kernel, but not for a packet that is on its way through the hooks.  If a
table is deleted and added again, that packet can miss both the old chain and the new one, or find the
old map empty.  So `changes` deletes no chain, set or element that is still wanted.  Only the rules
of a chain are replaced: a packet sees all old ones or all new ones.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from itertools import groupby

import msgspec

from swarmd.lib.layered import Members, changed_keys, edited

_BLOCK = re.compile(r"^\t(chain|set|map) (\S+) \{\n(.*?)^\t\}$", re.MULTILINE | re.DOTALL)
_COUNTER = re.compile(r"^\tcounter (\S+) \{$", re.MULTILINE)
_ELEMENTS = re.compile(r"elements = \{(.*)\}", re.DOTALL)
#: A range makes a set slower, so shorter runs of ports are listed one by one.
_SHORTEST_RANGE = 16


class Chain(msgspec.Struct, frozen=True):
    """A named chain and its rules, in order."""

    name: str
    rules: tuple[str, ...]
    #: The declaration from `hook`, or empty for a chain that only other chains jump to.
    hook: str = ""


class Set(msgspec.Struct, frozen=True):
    """A named set or map."""

    name: str
    #: For example "type ipv4_addr", or for a map "type ipv4_addr : verdict".
    declaration: str
    #: Each element is "KEY", or for a map "KEY : VALUE".
    elements: AbstractSet[str]

    @property
    def keyword(self) -> str:
        """The nft keyword for this object: "map" or "set"."""
        return "map" if " : " in self.declaration else "set"


class Counter(msgspec.Struct, frozen=True):
    """A named counter.  It keeps its value while rules change."""

    name: str


Part = Chain | Set | Counter


class Table(msgspec.Struct, frozen=True):
    """One table.  An empty one does not exist in the kernel."""

    #: The name with its family, such as "ip swarmd".
    name: str
    chains: Mapping[str, Chain] = {}
    sets: Mapping[str, Set] = {}
    #: Whether somebody has switched the table off.
    is_dormant: bool = False
    counters: Mapping[str, Counter] = {}

    @property
    def is_empty(self) -> bool:
        """Whether it has no chains, sets or counters."""
        return not (self.chains or self.sets or self.counters)

    @property
    def parts(self) -> list[Part]:
        """All its chains, sets and counters."""
        return [*self.chains.values(), *self.sets.values(), *self.counters.values()]

    def having(self, parts: Iterable[Part], *, instead_of: Iterable[Part] = ()) -> Table:
        """Return this table with `parts` added, and with the parts in `instead_of` removed.

        The cost does not grow with the table.
        """
        new = list(parts)
        old = list(instead_of)
        chains = _replaced(self.chains, Chain, old, new)
        sets = _replaced(self.sets, Set, old, new)
        counters = _replaced(self.counters, Counter, old, new)
        return Table(self.name, chains, sets, self.is_dormant, counters)


def _replaced[P: (Chain, Set, Counter)](
    existing: Mapping[str, P], kind: type[P], old: Iterable[Part], new: Iterable[Part]
) -> Mapping[str, P]:
    removed = {part.name: part for part in old if isinstance(part, kind)}
    added = {part.name: part for part in new if isinstance(part, kind)}
    return edited(existing, removed, added) if removed or added else existing


def hook(kind: str, place: str, priority: int) -> str:
    """Return the declaration that attaches a base chain to a netfilter hook."""
    return f"type {kind} hook {place} priority {priority}; policy accept;"


def changes(before: Table | None, wanted: Table) -> str:
    """Return the transaction that turns one table into the other, or "" if they are equal.

    If `before` is None, the transaction creates the table, and the kernel refuses it if one exists.
    """
    if before == wanted:
        return ""
    if wanted.is_empty:
        return removal(wanted.name)
    lines = list(_lines(before or Table(wanted.name), wanted))
    if before is None:
        lines.insert(0, f"create table {wanted.name}")
    elif before.is_empty or before.is_dormant:
        # The table is added only in this case.  If somebody has deleted it, a change must fail
        # rather than create a part of it.
        lines.insert(0, f"add table {wanted.name}")
    return "".join(f"{line}\n" for line in lines)


def with_old_sets(before: Table | None, wanted: Table) -> Table:
    """Return an intermediate table: `wanted`, plus the old sets and whatever they may jump to.

    A packet that is still in an old rule would find a deleted set empty.
    """
    if before is None or wanted.is_empty or before.sets.keys() <= wanted.sets.keys():
        return wanted
    unhooked = (part for part in before.parts if not (isinstance(part, Chain) and part.hook))
    return Table(wanted.name).having([*unhooked, *wanted.parts])


def replacement(wanted: Table) -> str:
    """Return the transaction that deletes and recreates a table.  It can lose a packet."""
    return removal(wanted.name) + changes(Table(wanted.name), wanted)


def removal(name: str) -> str:
    """Return the transaction that deletes a table, whether it exists or not."""
    return f"add table {name}\ndelete table {name}\n"


def _lines(before: Table, wanted: Table) -> Iterator[str]:
    """Yield the lines that add each object before it is referred to, and delete it only after."""
    table = wanted.name
    changed_chains, unwanted_chains = _difference(before.chains, wanted.chains)
    changed_sets, unwanted_sets = _difference(before.sets, wanted.sets)
    counters, unwanted_counters = _difference(before.counters, wanted.counters)
    yield from _counter_lines("add", table, (counter.name for counter in counters))
    for chain in changed_chains:
        yield from _empty_chain(table, before.chains.get(chain.name), chain)
    yield from (f"flush chain {table} {name}" for name in unwanted_chains)
    for changed in changed_sets:
        yield from _set_lines(table, before.sets.get(changed.name), changed)
    for chain in changed_chains:
        yield from (f"add rule {table} {chain.name} {rule}" for rule in chain.rules)
    yield from (f"delete {before.sets[name].keyword} {table} {name}" for name in unwanted_sets)
    yield from (f"delete chain {table} {name}" for name in unwanted_chains)
    yield from _counter_lines("delete", table, unwanted_counters)


def _difference[P: (Chain, Set, Counter)](
    before: Mapping[str, P], wanted: Mapping[str, P]
) -> tuple[list[P], list[str]]:
    """Return the new or changed objects, and the names of those that are no longer wanted."""
    names = changed_keys(before, wanted)
    changed = [wanted[name] for name in names if name in wanted]
    unwanted = [name for name in names if name not in wanted]
    return changed, unwanted


def _counter_lines(verb: str, table: str, names: Iterable[str]) -> list[str]:
    return [f"{verb} counter {table} {name}" for name in sorted(names)]


def _empty_chain(table: str, before: Chain | None, wanted: Chain) -> Iterator[str]:
    if before is None or before.hook != wanted.hook:
        declaration = f" {{ {wanted.hook} }}" if wanted.hook else ""
        yield f"add chain {table} {wanted.name}{declaration}"
    if before is not None:
        yield f"flush chain {table} {wanted.name}"


def _set_lines(table: str, before: Set | None, wanted: Set) -> Iterator[str]:
    place = f"{table} {wanted.name}"
    if before is None or before.declaration != wanted.declaration:
        yield f"add {wanted.keyword} {place} {{ {wanted.declaration}; }}"
    old_elements = before.elements if before else Members()
    keys = (element.partition(" : ")[0] for element in old_elements - wanted.elements)
    yield from element_lines("delete", place, sorted(keys))
    yield from element_lines("add", place, sorted(wanted.elements - old_elements))


def element_lines(verb: str, place: str, elements: Iterable[str]) -> Iterator[str]:
    """Yield the line that adds or deletes set elements.

    Yield nothing if there are no elements, because nft would refuse that line.
    """
    if text := ", ".join(elements):
        yield f"{verb} element {place} {{ {text} }}"


def port_list(numbers: Iterable[int]) -> str:
    """Format ports as the elements of a set within a rule.

    Long runs become ranges, because nft takes seconds for thousands of single ports.
    """
    texts: list[str] = []
    # Within a run of consecutive ports, the port minus its index is constant.
    for _, pairs in groupby(enumerate(sorted(numbers)), key=lambda pair: pair[1] - pair[0]):
        run = [number for _, number in pairs]
        if len(run) >= _SHORTEST_RANGE:
            texts.append(f"{run[0]}-{run[-1]}")
        else:
            texts += map(str, run)
    return ", ".join(texts)


def read_table(name: str, listed: str) -> Table | None:
    """Parse the output of `nft --numeric-priority list table`.  Return None if it has no table.

    nft prints some rules in other words than it was given.  `changes` then writes these again.
    """
    if not listed.startswith("table "):
        return None
    table = Table(name, is_dormant="\n\tflags dormant" in listed)
    blocks = (_read_part(*block) for block in _BLOCK.findall(listed))
    return table.having([*map(Counter, _COUNTER.findall(listed)), *blocks])


def _read_part(keyword: str, name: str, body: str) -> Chain | Set:
    lines = tuple(line.strip() for line in body.splitlines())
    if keyword != "chain":
        match = _ELEMENTS.search(body)
        elements = frozenset(map(str.strip, match[1].split(",") if match else ()))
        return Set(name, lines[0] if lines else "", elements)
    if lines and lines[0].startswith("type "):
        return Chain(name, lines[1:], lines[0])
    return Chain(name, lines)
