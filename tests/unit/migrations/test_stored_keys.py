"""No stored key changes or disappears without a migration."""

from enum import StrEnum

import msgspec
import pytest

from tools import stored_keys
from tools.stored_keys import LIST, RETIRED, WHAT_TO_DO, collect, find_unmigrated, parse, render


@pytest.fixture(scope="module")
def today():
    return stored_keys.collect_today()


def test_every_stored_key_is_still_read(today):
    unmigrated = find_unmigrated(parse(LIST.read_text()), today, RETIRED)
    assert not unmigrated, "\n".join([*unmigrated, WHAT_TO_DO])


def test_the_list_has_the_new_keys(today):
    is_current = LIST.read_text() == render(today)
    assert is_current, "run `python -m tools.stored_keys`, and commit the list"


def make_keys(*, name="Inner", field="size", key=None, tag="a", value="on", order=("item", "at")):
    """The keys of a small format, as a committed list has them."""
    state = StrEnum("State", {"ON": value})
    rename = {field: key} if key else None
    inner = msgspec.defstruct(name, [(field, int), ("state", state)], tag=tag, rename=rename)
    other = msgspec.defstruct("Other", [], tag="b")
    types = {"item": dict[str, tuple[other | inner, ...]] | None, "at": int, "new": int}
    outer = msgspec.defstruct("Outer", [(one, types[one]) for one in order], array_like=True)
    return parse(render(collect({"file": outer})))


@pytest.mark.parametrize(
    ("change", "lost"),
    [
        ({"name": "Renamed"}, []),
        ({"field": "length", "key": "size"}, []),
        ({"order": ("item", "at", "new")}, []),
        ({"field": "length"}, ["Inner: size"]),
        ({"value": "yes"}, ["State: value 'on'"]),
        ({"tag": "c"}, ["Outer: 0 item -> test_stored_keys.Inner"]),
        ({"order": ("item", "new", "at")}, ["Outer: 1 at"]),
    ],
    ids=str,
)
def test_only_a_change_of_the_encoding_counts(change, lost):
    found = find_unmigrated(make_keys(), make_keys(**change), {})
    assert found == [f"test_stored_keys.{key}" for key in lost]


def test_a_retired_key_may_go_and_may_not_return():
    retired = {"test_stored_keys.Inner: size": "nothing needs it"}
    assert not find_unmigrated(make_keys(), make_keys(field="length"), retired)
    assert find_unmigrated(make_keys(field="length"), make_keys(), retired)[-1].endswith("again")
