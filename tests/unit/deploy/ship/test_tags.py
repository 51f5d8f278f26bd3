"""Which temporary tags of builds are removed, and what the user learns if one stays."""

import contextlib
import threading

import pytest

from swarmd.client import background
from swarmd.deploy.ship.docker import Docker
from swarmd.deploy.ship.tags import make_temporary_tag, remove_stale_tags, remove_temporary_tag

NOW = 1_800_000_000
WEB = "swarmd-build/shop/web"
PROGRAM = """#!/bin/sh
case $2 in ls) echo $TAGS;; rm) echo "$5 is in use" >&2; exit 1;; esac
"""


@pytest.fixture
def docker(tmp_path, monkeypatch) -> Docker:
    """It lists the variable TAGS, and refuses each removal."""
    (tmp_path / "docker").write_text(PROGRAM)
    (tmp_path / "docker").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    return Docker()


def test_only_old_tags_of_swarmd_are_removed(docker, monkeypatch) -> None:
    stale, *recent = (make_temporary_tag(WEB, NOW - hours * 3600) for hours in (25, 23, 0, -48))
    foreign = [make_temporary_tag("mine", 0), f"{WEB}:tmp-1", f"{WEB}:latest"]
    removed = []
    monkeypatch.setenv("TAGS", " ".join([*recent, *foreign, stale]))
    monkeypatch.setattr(docker, "remove_tag", removed.append)
    remove_stale_tags(docker, NOW, pytest.fail)
    assert removed == [stale]


def test_a_tag_that_stays_is_named_with_the_reason(docker, monkeypatch) -> None:
    monkeypatch.setenv("TAGS", "a:b")
    warnings = []
    remove_temporary_tag(docker, "a:b", warnings.append)
    (warning,) = warnings
    assert warning.startswith("The temporary tag a:b may be left: ")
    assert warning.endswith("a:b is in use")


def test_a_failed_build_has_no_tag_to_warn_of(docker) -> None:
    remove_temporary_tag(docker, "a:b", pytest.fail)


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_slow_sweep_holds_up_neither_a_deployment_nor_ctrl_c(is_interrupted, monkeypatch):
    monkeypatch.setattr(background, "_OPTIONAL_WORK_TIMEOUT_S", 60 if is_interrupted else 0.01)
    may_end = threading.Event()
    ended = []
    sweep = background.run_in_background(lambda: ended.append(may_end.wait(30)))
    with contextlib.suppress(KeyboardInterrupt), sweep:
        if is_interrupted:
            raise KeyboardInterrupt
    assert not ended
    may_end.set()
