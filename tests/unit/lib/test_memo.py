"""What is made of immutable objects is kept as long as they are."""

import msgspec

from swarmd.lib.memo import Memo


class Thing(msgspec.Struct, frozen=True, weakref=True):
    name: str


class Counted:
    def __init__(self) -> None:
        self.made: list[str] = []

    def __call__(self, thing: Thing) -> str:
        self.made.append(thing.name)
        return thing.name.upper()


def test_something_is_made_once_of_each_object_however_many_there_are() -> None:
    make = Counted()
    remembered = Memo(make)
    things = [Thing(str(n)) for n in range(5000)]
    for _ in range(2):
        assert [remembered(thing) for thing in things] == [thing.name for thing in things]
    assert len(make.made) == 5000


def test_equal_objects_are_two() -> None:
    make = Counted()
    remembered = Memo(make)
    first = Thing("a")
    second = Thing("a")
    assert (remembered(first), remembered(second)) == ("A", "A")
    assert make.made == ["a", "a"]


def test_nothing_is_kept_of_what_is_gone() -> None:
    remembered = Memo(Counted())
    for number in range(100):
        remembered(Thing(str(number)))
    assert len(remembered) == 0
