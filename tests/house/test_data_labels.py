"""Few of the leader's modules know the labels of old copies.  `lint-imports` sees no single names."""

import pytest

from tests.house.tree import files, imports, name_of

DECIDING = ("dispatcher.", "explain.", "health.", "manager.", "stacks.", "store.", "volumes.")
#: A name, and the modules in `DECIDING` that may import it, each with its reason.
IMPORTERS = {
    "model.storage.volumes.old_copy_label": {
        "store.data_labels": "writes them",
        "store.old_copies": "reads them for all others",
        "store.old_rules": "turns them into a first record",
        "store.volume_requests": "turns a user's write into a request",
        "volumes.states": "judges volumes without a record",
        "dispatcher.scheduler.lost_data": "prints a command",
        "volumes.protection.new_homes": "prints a command",
    },
    "store.marks.former_home_labels": {
        "store.old_rules": "knows what hosts remember",
        "store.losses": "records the slots that a removed node had given up",
    },
    "store.data_labels.relabelled": {},  # only a user's write, in the API, replaces all labels
}


@pytest.mark.parametrize("name", IMPORTERS)
def test_no_other_module_decides_by_the_labels(name: str) -> None:
    modules = {name_of(file).removeprefix("swarmd."): file for file in files()}
    found = {
        module
        for module, file in modules.items()
        if module.startswith(DECIDING)
        and name.rpartition(".")[2] in file.read_text()
        and f"swarmd.{name}" in imports(file)
    }
    assert found == set(IMPORTERS[name]), "use store.data_location, or store.data_labels"
