"""Feature levels: the numbers by which the releases in one swarm know each other.

A release has one level, which rises if records or messages gain something that the previous release
would misread.  Each node reports its level in its description.  A new field is stored only once all
managers have its level (`Cluster.feature_level`), and a task runs only on nodes with the level that
its spec needs.  A swarm mixes two releases at most, so only the newest level is ever checked for.

This module imports nothing, because the command line uses it.
"""

#: The release of each level, without the patch number.  Levels 3 and 4 first came with level 5.
RELEASES = {
    1: "0.1",
    2: "0.1",
    5: "0.2",
    6: "0.2",
    7: "0.2",
    8: "0.3",
    9: "0.4",
    10: "0.5",
    11: "0.6",
    12: "0.7",
}

#: The level of 0.6.0, the oldest release that this one can share a swarm with.
OLDEST_LEVEL = 11
#: How hosts with a version before that get to this one.  Every refusal of such a host ends with it.
WAY_UP = (
    "Either upgrade the swarm to 0.6.0 first, or upgrade all hosts at once while their containers"
    " run on: stop swarmd on every host, install the new package on each, and start them again."
    ' See "From before 0.6.0" in the manual (reference/upgrading.md)'
)

#: The level of a node that reports none.
FIRST_LEVEL = 1

#: Everything that version 0.7 adds.
LEVEL_0_7 = 12
