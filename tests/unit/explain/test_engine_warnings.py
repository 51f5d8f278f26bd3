"""The engine's warnings about a container reach the user."""

import pytest

from swarmd.agent.actions import Created, Start
from swarmd.agent.masking import has_text, mask_outcome
from tests.unit.stacks.simulated import simulated

DISCARDED = "Limitation discarded."
CREATE = "service create --detach --no-resolve-image --name web --constraint node.hostname==h3"
UP = "up --pull never -p shop -f {}"


def test_a_warning_quotes_no_secret() -> None:
    created = Created(container_id="c1", warnings=("hunter22 is ignored",))
    assert has_text(Start(container_id="c1"), created)
    assert mask_outcome(created, [b"hunter22"]).warnings == ("(hidden) is ignored",)


@pytest.mark.slow
def test_a_warning_is_shown_once_for_as_long_as_a_current_task_has_it(tmp_path) -> None:
    with simulated(1, tmp_path) as shop:
        third = shop.swarm.third
        third.engine.warnings = (DISCARDED,)
        shop.ok(f"{CREATE} --replicas 2 busybox")
        shop.wait(5)
        shop.ok("service update --detach --force web")
        shop.wait(25)
        shop.swarm.world.kill(third)
        shop.revive(third)
        shop.wait(15)
        listed = shop("service ps web")
        assert listed.err.splitlines()[1:] == [
            "Warnings of the engine:",
            f"  web.1, web.2: {DISCARDED}",
        ]
        assert shop.ok("service explain web").count(f"on h3: {DISCARDED}") == 1
        assert not shop("service ps --quiet web").err

        third.engine.warnings = ()
        shop.ok("service update --detach --force web")
        shop.wait(25)
        assert DISCARDED not in shop("service ps web").err + shop.ok("service explain web")


@pytest.mark.slow
def test_a_waiting_service_command_warns_once_of_the_new_tasks(tmp_path) -> None:
    told = f"Warning of the engine about web: {DISCARDED}\n"
    create = "service create --no-resolve-image --constraint node.hostname==h3"
    with simulated(1, tmp_path) as shop:
        engine = shop.swarm.third.engine
        engine.warnings = (DISCARDED,)
        assert shop(f"{create} --name web --replicas 2 busybox").err == told
        assert shop("service update --quiet --force web").err == told
        job = shop(f"{create} --name job --mode replicated-job --replicas 2 script")
        assert job.err == told.replace("web", "job")
        engine.warnings = ()
        assert not shop("service update --force web").err
        assert not shop("service run job").err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "name"),
    [("stack deploy --detach=false --resolve-image never -c {} shop", "shop_web"), (UP, "web")],
)
def test_a_waiting_deployment_warns_once_of_the_services_that_it_changes(
    tmp_path, command: str, name: str
) -> None:
    with simulated(1, tmp_path) as shop:

        def deploy(version: str) -> list[str]:
            placement = {"constraints": ["node.hostname==h3"]}
            web = {"hostname": version, "deploy": {"replicas": 2, "placement": placement}}
            shop.write({"web": web})
            ran = shop(command.format(tmp_path / "shop.yml"))
            assert ran.code == 0, ran
            assert DISCARDED not in ran.out
            return [line for line in ran.err.splitlines() if DISCARDED in line]

        shop.swarm.third.engine.warnings = (DISCARDED,)
        assert deploy("v1") == [f"Warning of the engine about {name}: {DISCARDED}"]
        assert deploy("v1") == []
        shop.swarm.third.engine.warnings = ()
        assert deploy("v2") == []


@pytest.mark.slow
@pytest.mark.parametrize("verbs", [["restart"], ["stop", "start"]])
def test_a_start_warns_once_of_the_new_containers(tmp_path, verbs: list[str]) -> None:
    file = tmp_path / "shop.yml"
    with simulated(1, tmp_path) as shop:
        shop.write({"web": {"deploy": {"placement": {"constraints": ["node.hostname==h3"]}}}})
        shop.ok(UP.format(file))
        shop.swarm.third.engine.warnings = (DISCARDED,)
        told = "".join(shop(f"-p shop -f {file} {verb}").err for verb in verbs)
        assert told.count(f"Warning of the engine about web: {DISCARDED}\n") == 1, told
