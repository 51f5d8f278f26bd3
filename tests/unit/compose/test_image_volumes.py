"""Which volumes without a name `swarmd up` names."""

from pathlib import Path

import pytest

from swarmd.api.writes.rehearsal import rehearse
from swarmd.compose import ComposeError, StackSpecs
from swarmd.compose.project.data import groups, tied
from swarmd.compose.project.image_volumes import add_mounts, plan_names
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.storage.volumes import clean_paths
from tests.unit.compose.helpers.project_data import planned, swarm

DECLARED = {"s_a": ["/srv/data"]}
START_FIRST = "deploy: {update_config: {order: start-first}}"


def make_specs(folder: Path, **services: str) -> StackSpecs:
    specs = planned(folder, **services).whole
    for spec in specs.services.values():
        spec["Labels"].setdefault(COMPOSE, "yes")
    return specs


@pytest.mark.parametrize(
    ("own", "other", "kept", "warning"),
    [
        ("volumes: ['one:/srv']", "", "/srv/data", ""),
        ("volumes: ['one:/srv/data/']", "", "", ""),
        ("tmpfs: [/srv/data]", "", "", ""),
        ("volumes_from: [b]", "volumes: ['one:/srv/data']", "", ""),
        ("", "volumes_from: [a]", "/srv/data", ""),
        ("volumes: [/x], deploy: {replicas: 2}", "", "/srv/data /x", ""),
        ("volumes: [{type: volume, source: one, target: /x, per: slot}]", "", "/srv/data", ""),
        ("deploy: {mode: global}", "", "/srv/data", ""),
        ("deploy: {replicas: 0}", "", "/srv/data", ""),
        ("deploy: {labels: {swarmd.sticky: 'no'}}", "", "/srv/data", ""),
        ("deploy: {labels: {swarmd.compose: 'no'}}", "", "", ""),
        ("deploy: {mode: replicated-job}", "", "", "is a job"),
        ("deploy: {labels: {swarmd.canary: 10%}}", "", "", "has a canary"),
        (START_FIRST, "", "", "start-first"),
        ("", f"pid: 'service:a', {START_FIRST}", "", "its partner s_b"),
        ("pid: 'service:b'", "deploy: {mode: global}", "", "its partner s_b"),
    ],
)
def test_each_shape_of_service_still_deploys(
    tmp_path: Path, own: str, other: str, kept: str, warning: str
) -> None:
    specs = make_specs(tmp_path, a=own, b=other)
    naming = plan_names(specs, DECLARED, {}, ())
    assert naming.kept.get("s_a", []) == kept.split()
    assert [warning in text for text in naming.warnings.values()] == [True] * bool(warning)
    specs = add_mounts(specs, naming.kept)
    rehearse(tied(specs, groups(specs, swarm(), specs.services)))


def test_start_first_does_not_part_a_service_from_its_kept_volume(tmp_path: Path) -> None:
    deployed = add_mounts(make_specs(tmp_path, a=""), DECLARED).services
    with pytest.raises(ComposeError, match="would start without its data at /srv/data"):
        plan_names(make_specs(tmp_path, a=START_FIRST), DECLARED, deployed, ())


def test_a_completed_one_shot_neither_gains_nor_loses_a_mount(tmp_path: Path) -> None:
    specs = make_specs(tmp_path, a="")
    assert plan_names(specs, DECLARED, specs.services, ["s_a"]).kept == {}
    deployed = add_mounts(specs, DECLARED).services
    assert plan_names(specs, DECLARED, deployed, ["s_a"]).kept == DECLARED


def test_only_paths_that_a_mount_can_replace_count() -> None:
    assert clean_paths(["/b/", "//a", "/b", "[/c]", "/", "/{{.Node.ID}}"]) == ("/a", "/b")
