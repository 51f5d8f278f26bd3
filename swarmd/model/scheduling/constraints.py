"""Parses placement constraints: Swarm's `==` and `!=`, and swarmd's further operators.

Whatever Swarm accepts keeps Swarm's meaning, even `a==b || c`, whose value is `b || c`.  Only an
expression that Swarm refuses is read with the other operators.
"""

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache

import msgspec

from swarmd.errors import InvalidArgumentError, UnknownCodeError
from swarmd.model.scheduling.patterns import parse_pattern
from swarmd.model.settings import PREFER
from swarmd.model.spec import ServiceSpec

_KEY = re.compile(r"^[a-z_][a-z0-9\-_.]+$", re.IGNORECASE)
_VALUE = re.compile(r"^[a-z0-9:\-_\s\.\*\(\)\?\+\[\]\\\^\$\|\/]+$", re.IGNORECASE)
_KNOWN_KEY = re.compile(
    r"node\.(id|ip|hostname|role|platform\.(os|arch))|(node|engine)\.labels\..+", re.IGNORECASE
)
NUMBER = re.compile(r"-?[0-9]{1,18}(\.[0-9]{1,18})?")

#: Operator → the form of its value, and its description for errors.
_FORMS = {
    "IS": (r".+", "a value"),
    **dict.fromkeys(("IN", "!IN"), (r"\([^(),]+(,[^(),]+)*\)", "a list such as (a, b)")),
    **dict.fromkeys(("=~", "!~", "LIKE", "UNLIKE"), (r".+", "a regular expression")),
    **dict.fromkeys((">", ">=", "<", "<="), (NUMBER.pattern, "a number")),
    "UNIQUE": (r"", "no value"),
    "MAX_PER": (r"[1-9][0-9]{0,8}", "a positive count"),
    "GROUP_BY": (r"([1-9][0-9]{0,8})?", "a positive count, or no value"),
    "CLUSTER": (r".*", "a value, or none"),
    **dict.fromkeys(("NEAR", "APART"), (r"[\w.-]+", "the name of a service")),
}
_SYNONYMS = {"IS": "==", "LIKE": "=~", "UNLIKE": "!~"}
#: Operators whose value names another service.
OF_ANOTHER = ("NEAR", "APART")
_TOPOLOGY_OPERATORS = frozenset(("UNIQUE", "MAX_PER", "GROUP_BY", "CLUSTER", "NEAR", "APART"))
_PREFERENCE = re.compile(r"\s*(?:(-?[0-9]{1,4})\s*:)?(.*)", re.DOTALL)
_NOT_IN = re.compile(r"[\w.-]+\s+(not[\s_]*|!\s+)in\b", re.ASCII | re.IGNORECASE)
_TERM = re.compile(r"([\w.-]+)(?:\s*(=~|!~|[<>]=?)|\s+(!?\w+))(.*)", re.ASCII | re.DOTALL)
_HAS_PATTERN = re.compile(r"[=!]~|\s(un)?like\b", re.ASCII | re.IGNORECASE)
#: The most terms in the constraints and preferences of one spec.
MAX_TERMS = 200
#: The most characters in those terms.
MAX_CHARACTERS = 32_768
#: The most characters in those of the terms that have a regular expression.
_MAX_PATTERN_CHARACTERS = 512
#: Regular expressions that are stored already are evaluated up to this length.
_STORED_PATTERN_CHARACTERS = 2048
#: Topology terms have a lower limit, because each is evaluated over all nodes and tasks.
MAX_TOPOLOGY_TERMS = 16
_HAS_TOPOLOGY = re.compile(
    rf"\s*(?a:[\w.-]+\s+({'|'.join(sorted(_TOPOLOGY_OPERATORS))})\b)", re.IGNORECASE
)


class Term(msgspec.Struct, frozen=True):
    """One comparison in a constraint: `KEY OPERATOR VALUE`."""

    key: str
    operator: str
    value: str

    @property
    def is_topology(self) -> bool:
        """Whether the term depends on where other tasks are, and not on the node alone."""
        return self.operator in _TOPOLOGY_OPERATORS

    def __str__(self) -> str:
        return f"{self.key} {self.operator} {self.value}".rstrip()


class Constraint(msgspec.Struct, frozen=True):
    """One parsed expression, which holds if any of its terms does."""

    terms: tuple[Term, ...]
    #: whether it uses swarmd's operators, which Swarm would refuse
    is_extended: bool


@lru_cache(maxsize=4096)
def parse(expression: str) -> Constraint:
    """Parse a constraint.

    Raises InvalidArgumentError, with swarmkit's message for Swarm's operators.
    """
    try:
        return Constraint((_parse_swarm_term(expression),), is_extended=False)
    except InvalidArgumentError:
        terms = tuple(_parse_term(part.strip()) for part in expression.split("||"))
    for term in terms:
        if not _KNOWN_KEY.fullmatch(term.key):
            raise InvalidArgumentError(
                f"key '{term.key}' is unknown: write node.hostname or node.labels.NAME, for example"
            )
        if term.is_topology and len(terms) > 1:
            raise InvalidArgumentError(f"'{term}' cannot be combined with ||: give it separately")
    return Constraint(terms, is_extended=True)


def spread_keys(spec: ServiceSpec) -> list[str]:
    """Return the labels that the spec's preferences spread over."""
    placement = spec.task_template.placement
    preferences = placement.preferences if placement else ()
    return [preference.spread.spread_descriptor for preference in preferences if preference.spread]


def placement_excess(expressions: Sequence[str], spreads: Sequence[str] = ()) -> str:
    """Return which limit the expressions exceed together and what to do, or "".

    This only counts, and does not parse them.
    """
    if len(expressions) + len(spreads) > MAX_TERMS:
        return _describe_too_many_terms(len(expressions) + len(spreads))
    if (size := sum(map(len, (*expressions, *spreads)))) > MAX_CHARACTERS:
        return (
            f"the constraints and preferences have {size} characters; the limit is "
            f"{MAX_CHARACTERS}: label the nodes instead"
        )
    return _find_term_excess(tuple(expressions), len(spreads))


@lru_cache(maxsize=4096)
def _find_term_excess(expressions: tuple[str, ...], spreads: int) -> str:
    terms = [term for expression in expressions for term in expression.split("||")]
    if len(terms) + spreads > MAX_TERMS:
        return _describe_too_many_terms(len(terms) + spreads)
    count = sum(1 for term in terms if _HAS_TOPOLOGY.match(term))
    if count > MAX_TOPOLOGY_TERMS:
        return (
            f"{count} constraints, such as UNIQUE or APART, depend on other tasks; the limit is "
            f"{MAX_TOPOLOGY_TERMS}: remove some"
        )
    return pattern_excess(expressions, _STORED_PATTERN_CHARACTERS)


def pattern_characters(expressions: Sequence[str]) -> int:
    """Return the total length of the terms that have a regular expression."""
    terms = (term for expression in expressions for term in expression.split("||"))
    return sum(len(term) for term in terms if _HAS_PATTERN.search(term))


def pattern_excess(expressions: Sequence[str], tolerated: int) -> str:
    """Return advice if the regular expressions exceed both the limit and `tolerated`, or ""."""
    size = pattern_characters(expressions)
    if size <= max(_MAX_PATTERN_CHARACTERS, tolerated):
        return ""
    return (
        f"the terms with regular expressions have {size} characters; the limit is "
        f"{_MAX_PATTERN_CHARACTERS}: label the nodes, or list values as in KEY in (a, b)"
    )


def _describe_too_many_terms(terms: int) -> str:
    return (
        f"the constraints and preferences have {terms} terms; the limit is {MAX_TERMS}: "
        "label the nodes, or list values as in KEY in (a, b)"
    )


def topology_terms(spec: ServiceSpec) -> list[Term]:
    """Return the spec's topology terms, or none if its constraints are beyond the limits."""
    if not spec.constraints or placement_excess(spec.constraints):
        return []
    return [term for text in spec.constraints for term in parse(text).terms if term.is_topology]


def parse_preferences(labels: Mapping[str, str]) -> list[tuple[int, str]]:
    """Return (weight, constraint) for each preference.  Raises InvalidArgumentError."""
    preferences = []
    entries = list(filter(str.strip, labels.get(PREFER, "").split(";")))
    if excess := placement_excess(entries):
        raise InvalidArgumentError(f"label {PREFER}: {excess}")
    for entry in entries:
        match = _PREFERENCE.fullmatch(entry)
        assert match is not None  # it matches any text
        weight, expression = match.groups()
        try:
            term = parse(expression).terms[0]
        except InvalidArgumentError as error:
            raise InvalidArgumentError(f"label {PREFER}: {error}") from error
        if term.is_topology:
            raise InvalidArgumentError(
                f"label {PREFER}: {term.operator} works only in --constraint"
            )
        preferences.append((int(weight or 1), expression))
    return preferences


def check_placement(spec: ServiceSpec) -> None:
    """Raise an error for an invalid constraint.  Bad syntax is UnknownCodeError, as in Docker."""
    if not spec.constraints:
        return
    try:
        terms = topology_terms(spec)
    except InvalidArgumentError as error:
        raise UnknownCodeError(str(error)) from error
    own_name = spec.name.lower()
    if any(term.operator in OF_ANOTHER and term.value.lower() == own_name for term in terms):
        raise InvalidArgumentError(
            "NEAR and APART cannot name the service itself: use CLUSTER or UNIQUE"
        )
    if spec.mode.kind.is_per_node and terms:
        raise InvalidArgumentError(f"the constraint '{terms[0]}' needs a replicated service or job")


def _parse_swarm_term(text: str) -> Term:
    for operator in ("==", "!="):
        key, separator, value = text.partition(operator)
        if not separator:
            continue
        key = key.strip()
        value = value.strip()
        if not _KEY.match(key):
            raise InvalidArgumentError(f"key '{key}' is invalid")
        if not _VALUE.match(value):
            raise InvalidArgumentError(f"value '{value}' is invalid")
        return Term(key, operator, value)
    raise InvalidArgumentError("constraint expected one operator from ==, !=")


def _parse_term(text: str) -> Term:
    if _NOT_IN.match(text):
        raise InvalidArgumentError(f"constraint '{text}': write !in, as in KEY !in (a, b)")
    match = _TERM.fullmatch(text)
    if match is None:
        return _parse_swarm_term(text)
    key, symbol, word, value = match.groups()
    operator = (symbol or word).upper()
    if operator not in _FORMS:
        return _parse_swarm_term(text)
    value = value.strip()
    form, description = _FORMS[operator]
    if not re.fullmatch(form, value):
        raise InvalidArgumentError(f"constraint '{text}': {operator} takes {description}")
    if operator == "CLUSTER" and value:
        operator = "=="  # with a value, CLUSTER is a plain comparison
    operator = _SYNONYMS.get(operator, operator)
    if operator in ("=~", "!~"):
        parse_pattern(value)
    return Term(key, operator, value)
