"""The poll of a deployment does not pay for the services of other stacks."""

from types import SimpleNamespace

from swarmd.stacks.outcome import find_bystanders


def test_bystanders_are_found_from_the_records_of_one_stack():
    added = SimpleNamespace(id="added")
    view = SimpleNamespace(services_in=lambda _: [added], stack_objects=lambda _: {})
    bystanders = find_bystanders(view, "shop", 1)
    assert "added" not in bystanders
    assert "of another stack" in bystanders
