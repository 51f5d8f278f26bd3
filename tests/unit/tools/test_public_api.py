"""Changes to a small package, and whether they break its callers."""

from tools.public_api import find_breakages

STRUCT = "import msgspec\nclass C(msgspec.Struct):\n a: int\n"
TUPLE = "import typing\nclass C(typing.NamedTuple):\n a: int\n b: int\n"
METACLASS = "import msgspec\nclass M(msgspec.StructMeta): ..."
#: Before, after, and what is reported.
CHANGES = [
    ("def f(a): ...", "def f(a, b=1, *, c=2): ...", None),
    ("def _f(): ...\nimport os", "", None),
    ("def dedent(text): ...", "from textwrap import dedent", None),
    (STRUCT, STRUCT + " b: int = 0", None),
    ("class C:\n def m(self): ...", "class _B:\n def m(self): ...\nclass C(_B): ...", None),
    (TUPLE, TUPLE + " def m(self): ...", None),
    (TUPLE, TUPLE + " c: int = 0", ".C: it is no longer a named tuple of 2 fields"),
    (TUPLE, STRUCT + " b: int", ".C: it is no longer a named tuple of 2 fields"),
    (METACLASS, METACLASS, None),
    ("A = 1", None, ": it was removed"),
    ("A, B = 1, 2", "A = 1", ".B: it was removed"),
    ("import os\n__all__ = ['os']", "", ".os: it was removed"),
    ("class C:\n def m(self): ...", "class C: ...", ".C.m: it was removed"),
    ("class C:\n def __init__(self): self.a = 1", "class C: ...", ".C.a: it was removed"),
    (STRUCT, STRUCT + " b: int", ".C: it now requires b"),
    ("def f(a=1): ...", "def f(a): ...", ".f: it now requires a"),
    ("def f(a=1): ...", "def f(b=1): ...", ".f: it no longer takes a"),
    ("def f(*a): ...", "def f(): ...", ".f: it no longer takes *args"),
    ("def f(a): ...", "def f(*, a): ...", ".f: its positional parameters no longer begin with a"),
    ("def f(): ...", "async def f(): ...", ".f: it is now async"),
    ("def f(): ...", "f = 1", ".f: it is no longer callable"),
]


def test_only_changes_that_break_a_caller_are_reported(tmp_path):
    old = tmp_path / "old"
    new = tmp_path / "new"
    expected = []
    for number, (before, after, report) in enumerate(CHANGES):
        for root, source in ((old, before), (new, after)):
            root.mkdir(exist_ok=True)
            if source is not None:
                (root / f"case{number:02}.py").write_text(source)
        if report:
            expected.append(f"case{number:02}{report}")
    assert find_breakages(old, new) == expected
    others = [line for line in expected if "named tuple" not in line]
    assert find_breakages(old, new, allow_longer_tuples=True) == others
