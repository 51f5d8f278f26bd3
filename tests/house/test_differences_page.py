"""docs/guide/move-in.md lists exactly the differences that the comparison with Compose allows."""

from tests.real.stacks.judge_cases import CASES, read_documented_differences


def test_each_difference_has_a_row_and_each_row_a_case() -> None:
    allowed = [name for name, case in CASES.items() if case.difference]
    assert list(read_documented_differences()) == allowed
