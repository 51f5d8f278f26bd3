"""The helpers of `test_plane_changes` that other tests use too."""

import re


def meaning(ruleset):
    """Its lines without what depends on history: which backends have slots, and which comes first."""
    lines = set()
    for line in ruleset.splitlines():
        if slot := re.fullmatch(r"add element (.+) slots_(\w+)_\d+ \d+ : (\S+)", line):
            lines.add(slot.groups())
        elif listed := re.fullmatch(r"add rule (\S+ \S+) (\w+) .*numgen .*\{(.+)\}", line):
            lines.update((*listed.group(1, 2), one) for one in re.findall(r": (10[\d.]+)", line))
        elif fixed := re.fullmatch(r"add rule (\S+ \S+) (\w+) .*dnat to (10[\d.]+).*", line):
            lines.update((fixed.groups(), line.replace(fixed[3], "a backend")))
        elif "slots_" not in line:
            lines.add(line)
    return lines
