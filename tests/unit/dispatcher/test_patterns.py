"""The regular expressions of constraints mean what `re` says, at a bounded cost."""

import random
import re
import time

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.scheduling.patterns import MAX_LENGTH, is_like, parse_pattern

PIECES = (
    r"a a B . . - ( (?: ) ) | * + ? {2} {1,} {,2} {0} {} ^ $ \b \d \. \x61 [^a] []a] [(|*] (a|b)"
    r" {1,3} {2,5} {3} [A-Z] [^\W1] [\d-] [\u0100-\uffff] ä \S"
)


@pytest.mark.slow
def test_results_equal_those_of_re() -> None:
    chance = random.Random(0)
    matched = 0
    for _ in range(6000):
        pattern = "".join(chance.choices(PIECES.split(), k=chance.randint(1, 6)))
        try:
            parse_pattern(pattern)
        except InvalidArgumentError:
            continue
        for _ in range(20):
            text = "".join(chance.choices("aaaaAbb1-.]Ä語", k=chance.randint(1, 5)))
            expected = re.fullmatch(pattern, text, re.IGNORECASE) is not None
            assert is_like(pattern, text) is expected, (pattern, text)
            matched += expected
    assert matched > 500


def test_a_long_value_does_not_stall_the_leader() -> None:
    began = time.process_time()
    for length in (MAX_LENGTH, 250_000):
        assert not is_like(".*-" * 8 + "x", "-" * length)
    assert is_like(".*-" * 8, "-" * MAX_LENGTH)
    assert time.process_time() - began < 1


@pytest.mark.parametrize("pattern", ["(a)*", "(a){2}", "(?=a)a", r"(a)\1", "a*+", "a" * 1025])
def test_expensive_patterns_are_rejected(pattern: str) -> None:
    with pytest.raises(InvalidArgumentError, match=r"too slow|at most"):
        parse_pattern(pattern)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::FutureWarning")
def test_classes_are_read_and_refused_as_by_re() -> None:
    pieces = r"[ [ [^ ] ] a c Z - - ^ * ä \ \d \W \b \t \q \- \] \x61 \x6 \u00e4 \141 \7 \8 \777"
    chance = random.Random(0)
    valid = 0
    for _ in range(3000):
        inside = chance.choices([*pieces.split(), r"\N{DIGIT ONE}"], k=chance.randint(1, 4))
        pattern = f"[{''.join(inside)}]"
        if "--" in pattern or re.search(r"\].*\\[0-9N]", pattern):  # set operation, backreference
            continue
        try:
            expected = re.compile(pattern, re.IGNORECASE)
        except re.error:
            with pytest.raises(InvalidArgumentError, match="is invalid"):
                parse_pattern(pattern)
            continue
        valid += 1
        for text in "abZ1-]^[\\\t\b\aÄ":
            assert is_like(pattern, text) is bool(expected.fullmatch(text)), (pattern, text)
    assert valid > 1000


def test_flags_that_contradict_each_other_are_refused() -> None:
    with pytest.raises(InvalidArgumentError, match="is invalid"):
        parse_pattern("(?a)(?u)x")
