"""Finds tokens that are in use and about to expire.  Pure."""

from collections.abc import Iterator

from swarmd.health.problem import DAY, Finding, Problem, Topic, Undecided
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

#: A token with a shorter life is meant to expire.
_MIN_LIFETIME = 7 * DAY
#: A token is listed from this long before its expiry until this long after it.
_NOTICE_PERIOD = 14 * DAY
#: A token counts as in use if it was used within this time of its expiry. That covers a monthly
#: job.
_USE_WINDOW = _NOTICE_PERIOD + 31 * DAY


def find_expiring_tokens(view: View, now: Timestamp) -> Iterator[Finding]:
    """Yield a warning for each expiring token, in the last quarter of its life at the earliest."""
    if not view.cluster:
        return
    for token in view.cluster.tokens:
        key = f"token/{token.name}"
        lifetime = token.expires_at - token.created_at
        since = token.expires_at - min(_NOTICE_PERIOD, lifetime // 4)
        is_in_use = token.used_at and token.expires_at - token.used_at <= _USE_WINDOW
        if now < since or lifetime < _MIN_LIFETIME or not is_in_use:
            continue
        if now >= token.expires_at + _NOTICE_PERIOD:
            yield Undecided(key)  # nobody has missed it, but nothing is resolved either
            continue
        has_expired = now >= token.expires_at
        yield Problem(
            key=key,
            topic=Topic.TOKEN,
            title=f"the token {token.name} {'expired' if has_expired else 'expires'} on "
            f"{rfc3339(token.expires_at)[:10]}",
            cause=f"it was last used on {rfc3339(token.used_at)[:10]}. Give its clients a new "
            "token, then remove this one",
            command="swarmd token ls",
            since=since,
            occasion=int(has_expired),
        )
