"""The lines of the secret that has a DNS provider's credentials."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.routes.dns_settings import _parse_variables

NAME = "LEXICON_CLOUDFLARE_AUTH_TOKEN"


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("abc123  # checked", "abc123"),
        ("abc123\t#", "abc123"),
        (' "a #b" # checked', "a #b"),
        ("'a#$b\\n'", "a#$b\\n"),
        ("a#$b", "a#$b"),
        ("#abc", "#abc"),
        ('"a"b"', 'a"b'),
    ],
)
def test_a_comment_is_no_part_of_a_value(written: str, value: str) -> None:
    assert _parse_variables(f"{NAME}={written}\n", "dns") == {NAME: value}


@pytest.mark.parametrize("written", ["", " # to do", '"abc', '""', "'abc' def"])
def test_a_line_without_a_value_is_refused_without_its_text(written: str) -> None:
    with pytest.raises(InvalidArgumentError, match=r"^line 2 of secret dns: write LEXICON_"):
        _parse_variables(f"# DNS\n{NAME}={written}\n", "dns")
