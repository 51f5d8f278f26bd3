"""The helpers of `test_nftables` that other tests use too."""

import json

PORTS = ("2377/tcp", "7946/udp", "4789/udp")


def match(left: object, right: object, op: str = "==") -> dict[str, object]:
    return {"match": {"op": op, "left": left, "right": right}}


def port(number: object, protocol: str = "udp") -> dict[str, object]:
    return match({"payload": {"protocol": protocol, "field": "dport"}}, number)


def meta(key: str, value: object, op: str = "==") -> dict[str, object]:
    return match({"meta": {"key": key}}, value, op)


ACCEPT = {"accept": None}
DROP = {"drop": None}
SWARM = {"set": [2377, 4789, 7946]}
NEW_STATES = {
    "key": {"ct": {"key": "state"}},
    "data": {"set": [["established", ACCEPT], ["invalid", DROP]]},
}


def tables(*rules: object, hook: str = "input", policy: str = "drop", table: str = "filter") -> str:
    """One chain with these rules, and one that they may jump to."""
    place = {"family": "inet", "table": table}
    told: list[object] = [
        {"metainfo": {"json_schema_version": 1}},
        {"set": {**place, "name": "open", "elem": [22, {"range": [4000, 8000]}]}},
        {"chain": {**place, "name": hook, "type": "filter", "hook": hook, "policy": policy}},
        {"chain": {**place, "name": "more"}},
        {
            "rule": {
                **place,
                "chain": "more",
                "expr": [port(SWARM, "th"), {"counter": None}, ACCEPT],
            }
        },
        *({"rule": {**place, "chain": hook, "expr": rule}} for rule in rules),
    ]
    return json.dumps({"nftables": told})
