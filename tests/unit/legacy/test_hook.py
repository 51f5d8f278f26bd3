"""Every importer gets the same objects, and current calls stay as they are."""

import inspect
import pickle
import re
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec, module_from_spec

import msgspec
import pytest

from swarmd.agent import executor
from swarmd.config import AgentConfig
from swarmd.legacy.changed import ADAPTERS, KEYWORDS
from swarmd.lib import tasks
from tests.unit.legacy.paths import old


@pytest.mark.slow
def test_a_daemon_loads_only_the_hook_and_its_tables():
    code = "import sys, swarmd.cli.main, swarmd.daemon.main; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    loaded = {name.rpartition(".")[2] for name in modules if name.startswith("swarmd.legacy.")}
    assert loaded == {"hook", "moved", "changed", "calls"}


def test_each_renamed_keyword_leads_to_a_parameter():
    for path, renamed in KEYWORDS.items():
        assert set(renamed.values()) <= set(inspect.signature(old(path)).parameters), path


def test_both_forms_make_the_same_struct():
    config = AgentConfig(lead_away_s=3)
    assert config == AgentConfig(drain_connections_s=3) == pickle.loads(pickle.dumps(config))
    assert type(config) is AgentConfig is executor.AgentConfig
    assert config.lead_away_s == 3


def test_a_struct_can_still_be_decoded_and_subclassed():
    class Extended(AgentConfig, frozen=True, kw_only=True):
        extra: int = 1

    assert (Extended(extra=2).extra, isinstance(AgentConfig(), Extended)) == (2, False)
    assert msgspec.convert({"fetches": 7}, AgentConfig).fetches == 7
    assert type(msgspec.convert({}, executor.AgentConfig)) is executor.AgentConfig


def test_a_moved_module_is_its_successor():
    assert import_module("swarmd.net.clock") is import_module("swarmd.linux.clock")


def test_a_thread_that_has_waited_for_the_import_finds_the_names(monkeypatch):
    monkeypatch.delitem(sys.modules, "swarmd.net.clock", raising=False)
    awaited = module_from_spec(find_spec("swarmd.net.clock"))
    assert awaited.time is import_module("swarmd.linux.clock").time


def test_a_module_that_was_split_lists_all_its_names():
    former = import_module("swarmd.model.routes")
    assert {"host_matches", "check_canary_options"} <= set(former.__all__)


def test_swarmd_and_other_programs_get_the_same_object():
    for path in (*KEYWORDS, *ADAPTERS):
        module, name = re.match(r"(.+):(\w+)", path).groups()
        own = {"__name__": "swarmd.own"}
        other = {"__name__": "other"}
        for importer in (own, other):
            exec(f"from swarmd.{module} import {name}", importer)  # noqa: S102
        assert own[name] is other[name], path


def test_patches_reach_the_real_objects_and_are_undone():
    plain = vars(tasks)["supervise"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(AgentConfig, "fetches", 99)
        patch.setattr(tasks, "supervise", print)
        assert (executor.AgentConfig().fetches, tasks.supervise) == (99, print)
    assert (executor.AgentConfig(fetches=2).fetches, vars(tasks)["supervise"]) == (2, plain)


@pytest.mark.parametrize(
    ("path", "arguments"),
    [
        ("config:AgentConfig", {"lead_away_s": 1, "drain_connections_s": 2}),
        ("compose.reader:Reader", {"unknown": 1}),
        ("compose.document:Document", {}),
        ("api.server:Server", {}),
        ("cli.output:image_name", {}),
        ("dispatcher.explain:Autoscaled", {}),
    ],
)
def test_a_call_in_neither_form_is_a_type_error(path, arguments):
    with pytest.raises(TypeError):
        old(path)(**arguments)
