"""The regular expressions of constraints mean what `re` says, at a bounded cost."""

import random
import re
import time

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.patterns import MAX_LENGTH, is_like, parse_pattern

PIECES = (
    r"a a B . . - ( (?: ) ) | * + ? {2} {1,} {,2} {0} {} ^ $ \b \d \. \x61 [^a] []a] [(|*] (a|b)"
    r" {1,3} {2,5} {3} [A-Z] [^\W1] [\d-] [\u0100-\uffff] ä \S"
)


def test_results_equal_those_of_re() -> None:
    chance, matched = random.Random(0), 0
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
def test_what_cannot_be_matched_cheaply_is_refused(pattern: str) -> None:
    with pytest.raises(InvalidArgumentError, match=r"too slow|at most"):
        parse_pattern(pattern)
