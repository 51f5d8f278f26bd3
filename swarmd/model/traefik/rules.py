"""Parses a router's rule into the hosts and paths that it matches.

An example of a rule is ``Host(`a.example.com`) && PathPrefix(`/api`)``.
"""

import re
from collections import deque
from typing import NamedTuple

from swarmd.lib.sites import ENDS, beginning_with, covers, is_host, is_path

MOST_TARGETS = 100
_MAX_RULE_CHARS = 16_384
_MAX_DEPTH = 20
_TOKEN = re.compile(r'`[^`]*`|"[^"\\]*"|\w+|&&|\|\||\S')
_HOSTS = re.compile(r"\bHost(?:\(([^()]*)|:([^;]*))", re.IGNORECASE)
_REMEDY = "use only Host, Path, PathPrefix, && and ||"


class Target(NamedTuple):
    """The requests that one alternative of a rule matches."""

    #: empty for any host
    host: str = ""
    path: str = ""
    #: what was not understood; the alternative then matches an unknown part of these requests
    problem: str = ""


def targets_of(rule: str) -> tuple[Target, ...]:
    """Return targets that together cover all that the rule matches, even if it is unreadable."""
    is_cut = len(rule) > _MAX_RULE_CHARS
    rule = rule[:_MAX_RULE_CHARS]
    tokens = deque([*_TOKEN.findall(rule), ""])  # the empty token marks the end
    try:
        targets = _parse_or(tokens, 0)
        _expect(tokens, "")
    except ValueError, IndexError:
        targets = []
    if not targets or is_cut:
        hosts = _guess_hosts(rule) or [""]
        targets = [Target(host, "", f"its rule cannot be read: {_REMEDY}") for host in hosts]
    hostless = "its rule names no host: add Host(`NAME`)"
    return tuple(
        dict.fromkeys(
            target if target.host or target.problem else target._replace(problem=hostless)
            for target in targets
        )
    )


def _guess_hosts(rule: str) -> list[str]:
    """Return the host names in the `Host` matchers of a rule that cannot be parsed."""
    arguments = " ".join(match[1] or match[2] or "" for match in _HOSTS.finditer(rule))
    words = re.findall(r"[\w.-]+", arguments.lower())
    return [word for word in words if is_host(word)][:MOST_TARGETS]


def _expect(tokens: deque[str], expected: str) -> None:
    """Consume the next token, and raise ValueError unless it is the expected one."""
    if tokens.popleft() != expected:
        raise ValueError


def _accept(tokens: deque[str], expected: str) -> bool:
    """Consume the next token if it is the expected one, and return whether it was."""
    if tokens[0] != expected:
        return False
    tokens.popleft()
    return True


def _parse_or(tokens: deque[str], depth: int) -> list[Target]:
    targets = _parse_and(tokens, depth)
    while _accept(tokens, "||"):
        targets = _check_count(targets + _parse_and(tokens, depth))
    return targets


def _parse_and(tokens: deque[str], depth: int) -> list[Target]:
    targets = _parse_term(tokens, depth)
    while _accept(tokens, "&&"):
        others = _parse_term(tokens, depth)
        targets = _check_count(
            [both for target in targets for other in others if (both := _intersect(target, other))]
        )
    return targets


def _check_count(targets: list[Target]) -> list[Target]:
    if len(targets) > MOST_TARGETS:
        raise ValueError
    return targets


def _intersect(first: Target, other: Target) -> Target | None:
    """Return the requests that both targets match, or None if there are none."""
    if first.host and other.host and first.host != other.host:
        return None
    for general, special in ((first.path, other.path), (other.path, first.path)):
        if covers(general, special):
            return Target(first.host or other.host, special, first.problem or other.problem)
    return None


def _parse_term(tokens: deque[str], depth: int) -> list[Target]:
    if depth > _MAX_DEPTH:
        raise ValueError
    if _accept(tokens, "!"):
        _parse_term(tokens, depth + 1)
        return [Target(problem="its rule has a `!`: leave that part out, as the longest path wins")]
    if _accept(tokens, "("):
        targets = _parse_or(tokens, depth + 1)
    else:
        matcher = tokens.popleft()
        _expect(tokens, "(")
        targets = [_parse_matcher(matcher, tokens.popleft())]
        while _accept(tokens, ","):
            targets.append(_parse_matcher(matcher, tokens.popleft()))
    _expect(tokens, ")")
    return _check_count(targets)


def _parse_matcher(matcher: str, quoted: str) -> Target:
    is_string = len(quoted) > 1 and quoted.startswith(("`", '"'))
    if not (matcher.isidentifier() and is_string):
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
    # The part before the first pattern or unusual character still says which requests are meant.
    plain_text, *_ = re.split(r"[^\w./~@+=-]", text, maxsplit=1, flags=re.ASCII)
    plain_prefix = beginning_with(plain_text)
    problem = f"the path {text!r:.80} has more than letters, digits and ._~@+=-: shorten it"
    return Target(path=plain_prefix if is_path(plain_prefix) else "", problem=problem)
