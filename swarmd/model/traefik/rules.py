"""The hosts and paths that a rule such as ``Host(`a.example.com`) && PathPrefix(`/api`)`` names."""

import re
from collections import deque
from typing import NamedTuple

from swarmd.lib.sites import ENDS, beginning_with, covers, is_host, is_path

MOST_TARGETS = 100
_MOST_CHARS = 16_384
_DEEPEST = 20
_TOKEN = re.compile(r'`[^`]*`|"[^"\\]*"|\w+|&&|\|\||\S')
_HOSTS = re.compile(r"\bHost(?:\(([^()]*)|:([^;]*))", re.IGNORECASE)
_REMEDY = "use only Host, Path, PathPrefix, && and ||"


class Target(NamedTuple):
    """The requests that one alternative of a rule matches."""

    #: empty = any
    host: str = ""
    path: str = ""
    #: what was not understood; the alternative then matches an unknown part of these requests
    problem: str = ""


def targets_of(rule: str) -> tuple[Target, ...]:
    """Together they cover all that the rule matches, also if it cannot be read."""
    is_cut = len(rule) > _MOST_CHARS
    rule = rule[:_MOST_CHARS]
    tokens = deque([*_TOKEN.findall(rule), ""])
    try:
        found = _any_of(tokens, 0)
        _take(tokens, "")
    except (ValueError, IndexError):
        found = []
    if not found or is_cut:
        named = re.findall(r"[\w.-]+", " ".join(map("".join, _HOSTS.findall(rule))).lower())
        hosts = [*filter(is_host, named)][:MOST_TARGETS] or [""]
        found = [Target(host, "", f"its rule cannot be read: {_REMEDY}") for host in hosts]
    hostless = "its rule names no host: add Host(`NAME`)"
    return tuple(
        dict.fromkeys(t if t.host or t.problem else t._replace(problem=hostless) for t in found)
    )


def _take(tokens: deque[str], wanted: str) -> None:
    if tokens.popleft() != wanted:
        raise ValueError


def _skips(tokens: deque[str], wanted: str) -> bool:
    return tokens[0] == wanted and bool(tokens.popleft())


def _any_of(tokens: deque[str], depth: int) -> list[Target]:
    found = _all_of(tokens, depth)
    while _skips(tokens, "||"):
        found = _few(found + _all_of(tokens, depth))
    return found


def _all_of(tokens: deque[str], depth: int) -> list[Target]:
    found = _term(tokens, depth)
    while _skips(tokens, "&&"):
        others = _term(tokens, depth)
        found = _few(
            [both for target in found for other in others if (both := _both(target, other))]
        )
    return found


def _few(found: list[Target]) -> list[Target]:
    if len(found) > MOST_TARGETS:
        raise ValueError
    return found


def _both(first: Target, other: Target) -> Target | None:
    """What both match; None if nothing."""
    if first.host and other.host and first.host != other.host:
        return None
    for general, special in ((first.path, other.path), (other.path, first.path)):
        if covers(general, special):
            return Target(first.host or other.host, special, first.problem or other.problem)
    return None


def _term(tokens: deque[str], depth: int) -> list[Target]:
    if depth > _DEEPEST:
        raise ValueError
    if _skips(tokens, "!"):
        _term(tokens, depth + 1)
        return [Target(problem="its rule has a `!`: leave that part out, as the longest path wins")]
    if _skips(tokens, "("):
        found = _any_of(tokens, depth + 1)
    else:
        matcher = tokens.popleft()
        _take(tokens, "(")
        found = [_matched(matcher, tokens.popleft())]
        while _skips(tokens, ","):
            found.append(_matched(matcher, tokens.popleft()))
    _take(tokens, ")")
    return _few(found)


def _matched(matcher: str, quoted: str) -> Target:
    if not (matcher.isidentifier() and quoted[1:] and quoted[0] in '`"'):
        raise ValueError
    text = quoted[1:-1]
    kind = matcher.lower()
    if kind in ("host", "hostheader"):
        host = text.lower().removesuffix(".")
        if is_host(host):
            return Target(host)
        return Target(problem=f"{text!r:.80} is no domain name: correct the rule")
    if kind not in ("path", "pathprefix"):
        return Target(problem=f"its rule has {matcher:.40}: {_REMEDY}")
    path = text + ENDS if kind == "path" else beginning_with(text)
    if is_path(path) and not re.search(r"[*$]", text):
        return Target(path=path)
    # Up to its first pattern or odd character, the path still says which requests are meant.
    known = beginning_with(re.split(r"[^\w./~@+=-]", text, maxsplit=1, flags=re.ASCII)[0])
    problem = f"the path {text!r:.80} has more than letters, digits and ._~@+=-: shorten it"
    return Target(path=known if is_path(known) else "", problem=problem)
