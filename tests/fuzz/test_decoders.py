"""Whatever bytes come: no crash, no hang, no more memory than was said."""

import pytest
from hypothesis import HealthCheck, given, settings

from tests.fuzz.decoder import Decoder, check
from tests.fuzz.every import DECODERS

CI = settings(max_examples=100, suppress_health_check=list(HealthCheck))


@pytest.mark.parametrize("decoder", DECODERS, ids=lambda decoder: decoder.name)
def test_whatever_comes_is_read_or_refused(decoder: Decoder) -> None:
    CI(given(decoder.inputs)(lambda data: check(decoder, data)))()
