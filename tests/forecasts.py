"""Reads the times in the sentences with which `swarmd protect` forecasts a disaster."""

import re

_FAILOVER = re.compile(r"another host starts .+ after about (\w+),")
_LOSS = re.compile(r"the last (\w+) or so|which is (\w+) old")
_UNIT_S = {"h": 3600, "m": 60, "s": 1}


def parse_failover_delay(sentence: str) -> int | None:
    """After how many seconds another host starts the services; None if that is not promised."""
    stated = _FAILOVER.search(sentence)
    return _parse_seconds(stated[1]) if stated else None


def parse_loss(sentence: str) -> int | None:
    """How many seconds of writes are given up; None if the sentence does not say."""
    stated = _LOSS.search(sentence)
    return _parse_seconds(stated[1] or stated[2]) if stated else None


def _parse_seconds(duration: str) -> int:
    parts = re.findall(r"(\d+)([hms])", duration)
    return sum(int(number) * _UNIT_S[unit] for number, unit in parts)
