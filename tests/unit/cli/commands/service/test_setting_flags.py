"""The flags that Docker lacks, and the labels and mounts that they write."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.setting_types import Setting
from swarmd.model.settings import SETTINGS, check_settings, value
from tests.unit.cli.commands.service.helpers.spec import container, created, updated

VALUES = {
    "schedule": "@daily",
    "time-zone": "Asia/Tokyo",
    "concurrency": "replace",
    "min": "0",
    "max": "20",
    "scale-up-window": "1m",
    "scale-down-window": "2m",
    "scale-tolerance": "5%",
    "prometheus": "http://prometheus.test",
    "rebalance": "0",
    "min-running": "50%",
    "move-after": "10m",
    "strategy": "binpack",
    "priority": "7",
    "pre-pull": "5m",
    "prune-images": "85%",
}


@pytest.mark.parametrize(("flag", "value"), VALUES.items())
def test_a_flag_writes_the_label_of_its_name(flag: str, value: str) -> None:
    labels = {f"swarmd.{flag}": value}
    assert created(f"--{flag} {value}")["Labels"] == labels
    assert updated(created(f"--label swarmd.{flag}=old"), f"--{flag} {value}")["Labels"] == labels


@pytest.mark.parametrize("flag", ["catch-up", "sticky", "ordered", "share-image"])
def test_a_switch_turns_its_label_on_and_off(flag: str) -> None:
    spec = created(f"--{flag}")
    assert spec["Labels"] == {f"swarmd.{flag}": "yes"}
    assert updated(spec, f"--{flag}=false")["Labels"] == {f"swarmd.{flag}": "no"}


def test_a_mount_per_slot_numbers_the_volume_and_the_hostname() -> None:
    mount = "type=volume,source=data,target=/data,per=slot"
    for spec in (created(f"--mount {mount}"), updated(created(""), f"--mount-add {mount}")):
        (found,) = container(spec)["Mounts"]
        assert found == {"Type": "volume", "Source": "data-{{.Task.Slot}}", "Target": "/data"}
        assert container(spec)["Hostname"] == "{{.Service.Name}}-{{.Task.Slot}}"
        assert spec["Labels"] == {"swarmd.sticky": "yes"}


@pytest.mark.parametrize("mount", ["source=a,per=node", "per=slot", "type=bind,source=/a,per=slot"])
def test_only_a_named_volume_can_be_per_slot(mount: str) -> None:
    with pytest.raises(InvalidArgumentError, match="mount /data: per takes only the value slot"):
        created(f"--mount target=/data,{mount}")


@pytest.mark.parametrize("setting", SETTINGS.values(), ids=SETTINGS)
def test_a_default_is_valid_and_changes_nothing(setting: Setting) -> None:
    labels = {setting.label: setting.default}
    check_settings(labels, setting.of)
    assert value(labels, setting.label) == value({}, setting.label)
