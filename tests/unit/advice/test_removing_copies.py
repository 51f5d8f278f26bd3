"""`volume rm --old-copies` deletes no other project's data, and no unique writes without a question."""

from pathlib import Path

import pytest

from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.backups import UP
from tests.unit.advice.helpers.backups import _deploy as _deploy
from tests.unit.advice.helpers.daily import run

pytestmark = pytest.mark.slow

REMOVE = "swarmd volume rm --old-copies"


def list_volumes(site: Site) -> set[str]:
    """Each as `host:name`, without the time in the name of one that was set aside."""
    return {
        f"{host.name}:{name.partition('-2')[0]}"
        for host in site.world.machines
        for name in host.engine.volumes
    }


def test_only_the_folders_project_loses_its_old_copies(site: Site) -> None:
    run(site, "swarmd volume move blog_db h3")
    run(site, f"{UP} -p blog_eu --node h2")
    run(site, "swarmd volume backup blog_eu_db")
    run(site, "swarmd volume restore blog_eu_db")

    assert "stay without --all-projects: blog_eu_data-before-" in run(site, f"{REMOVE} --force")
    assert list_volumes(site) == {"h3:blog_data", "h2:blog_eu_data", "h2:blog_eu_data-before"}
    run(site, f"{REMOVE} --force -p blog_eu")
    assert list_volumes(site) == {"h3:blog_data", "h2:blog_eu_data"}


@pytest.mark.parametrize("flag", ["--all-projects", ""])
def test_all_projects_are_meant_with_the_flag_or_outside_any(site: Site, flag: str) -> None:
    run(site, "swarmd volume move blog_db h3")
    Path("compose.yaml").write_text("name: other")
    if not flag:
        Path("compose.yaml").unlink()
    run(site, f"{REMOVE} {flag}")
    assert list_volumes(site) == {"h3:blog_data"}


@pytest.mark.parametrize("is_agreed", [False, True])
def test_what_a_restore_has_set_aside_goes_only_after_a_question(
    site: Site, monkeypatch: pytest.MonkeyPatch, is_agreed: bool
) -> None:
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd volume restore blog_db")
    assert "after asking" in run(site, f"{REMOVE} --dry-run")
    assert "may have writes that exist nowhere else" in run(site, REMOVE, 1)
    assert "h2:blog_data-before" in list_volumes(site)

    monkeypatch.setattr("swarmd.cli.commands._replacing.can_ask", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: is_agreed)
    run(site, REMOVE, 0 if is_agreed else 1)
    assert ("h2:blog_data-before" in list_volumes(site)) is not is_agreed


def test_a_restore_on_another_node_leaves_writes_that_need_force(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd volume restore --node h3 blog_db")
    assert "add --force" in run(site, REMOVE, 1)
    assert "h2:blog_data" in list_volumes(site)
