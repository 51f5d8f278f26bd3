"""Properties of plans and rollbacks, for random stacks on a simulated swarm."""

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.unit.stacks.simulated import Shop, simulated

SEEDS = range(6)


def random_service(chance: Random) -> dict[str, Any]:
    options = {
        "networks": ["default", chance.choice(["back", "front"])],
        "secrets": ["pw"],
        "configs": [chance.choice(["page", "rules"])],
        "environment": {"LEVEL": chance.randrange(3)},
    }
    deploy = {
        "replicas": chance.randrange(5),
        "update_config": {"order": chance.choice(["start-first", "stop-first"])},
        "placement": {"constraints": [f"node.hostname != h{chance.randint(1, 6)}"]},
    }
    return {"deploy": deploy, **{k: v for k, v in options.items() if chance.random() < 0.5}}


def random_stack(chance: Random) -> dict[str, dict[str, Any]]:
    return {name: random_service(chance) for name in chance.sample("abcd", chance.randint(1, 3))}


def random_data(chance: Random) -> dict[str, str]:
    return {name: chance.choice("xy") for name in ("pw", "page", "rules")}


def converge(shop: Shop) -> None:
    for _ in range(20):
        shop.wait(6)
        if shop.history("Outcome")[-1] == "converged":
            shop.wait(12)  # old tasks stop, and retired networks are removed
            return
    raise AssertionError(shop.history("Outcome"))


def tasks(shop: Shop) -> dict[str, tuple[str, str]]:
    """Slot → the id and hostname of its running task."""
    view = shop.view
    return {
        f"{view.spec_of(task).name}.{task.slot}": (task.id, view.nodes()[task.node_id].hostname)
        for task in view.tasks()
        if task.is_wanted and task.is_running
    }


def changes(differences: list[dict[str, Any]]) -> dict[str, object]:
    return {one["Name"]: (one["Action"], one["Fields"]) for one in differences if one["Action"]}


@pytest.mark.parametrize("seed", SEEDS)
def test_what_a_plan_says_is_what_happens(seed: int, tmp_path: Path) -> None:
    chance = Random(f"plans {seed}")
    with simulated(seed, tmp_path) as shop:
        stack = random_stack(chance)
        data = random_data(chance)
        for step in range(4):
            before = tasks(shop)
            ran = shop(f"stack plan --json {shop.write(stack, **data)}")
            assert ran.code == 2, ran
            planned = json.loads(ran.out)
            shop.ok(ran.err.rpartition(": swarmd ")[2])
            converge(shop)
            after = tasks(shop)
            assert changes(json.loads(shop.ok("stack diff --json shop"))) == changes(planned)
            said = {t["Task"]: (t["Before"], t["After"]) for one in planned for t in one["Tasks"]}
            happened = {
                slot: tuple(one[slot][1] if slot in one else None for one in (before, after))
                for slot in {*before, *after}
                if before.get(slot) != after.get(slot)
            }
            assert said.keys() == happened.keys()
            # When several services are updated at once, the nodes depend on their timing.
            assert step == 3 or said == happened
            if step < 2:
                stack[chance.choice(sorted(stack))] = {**random_service(chance), "user": f"u{step}"}
            else:
                stack = random_stack(chance)
                data = random_data(chance)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_rollback_after_a_deployment_gives_the_earlier_specs(seed: int, tmp_path: Path) -> None:
    chance = Random(f"rollbacks {seed}")
    with simulated(seed, tmp_path) as shop:
        shop.is_docker = bool(seed % 2)
        # This service's previous spec keeps the secret's former data.
        keeper = {"keeper": {"secrets": ["pw"]}}
        shop.deploy({**random_stack(chance), **keeper}, **random_data(chance))
        converge(shop)
        earlier = shop.state()
        for _ in range(2):
            shop.deploy({**random_stack(chance), **keeper}, **random_data(chance))
            assert shop.state() != earlier
            shop.wait(chance.choice([0, 1, 15]))
            shop.ok("stack rollback -d shop")
            converge(shop)
            assert shop.state() == earlier
            assert shop.ok("stack diff shop 1").endswith("are the same.\n")
