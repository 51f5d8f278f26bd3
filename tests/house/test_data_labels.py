"""No decision of the leader reads the labels of homes.

`lint-imports` keeps the names of the other labels to a few modules.  But a home's label is also the
slot's key in all records, so many modules have it.
"""

import re

from tests.house.tree import files, name_of

LEADER = re.compile(
    r"swarmd\.(api|artifacts|dispatcher|explain|health|manager|stacks|store|volumes)\."
)
SLOT_KEY = re.compile(r"\b(home_label|home_service|make_home_label|label_of)\b")
NODE_LABELS = re.compile(r"(node|home|source|claimant)\.spec\.labels")
TAINTS = re.compile(r"untolerated\([\w.]+")
#: The modules that have both a slot's key and a node's labels, each with its reason.
READERS = {
    "swarmd.api.writes._protection": "writes a home's label as a user would",
    "swarmd.api.extensions._chosen_copy": "likewise",
    "swarmd.api.access.ownership": "hides those of other stacks",
}


def test_decisions_read_a_nodes_homes_and_not_its_labels() -> None:
    sources = {name_of(file): TAINTS.sub("", file.read_text()) for file in files()}
    found = {
        module
        for module, source in sources.items()
        if LEADER.match(module) and SLOT_KEY.search(source) and NODE_LABELS.search(source)
    }
    assert found == set(READERS), "read `Node.homes`, or ask `store.data_location`"
