"""Plans, differences and the history hide what looks like a password, wherever a spec has it."""

import json

import pytest

from swarmd.dispatcher import fields
from swarmd.engine.version import NEWEST_API
from swarmd.store.view import View
from swarmd.wire.service import decode_spec


def shown(template: dict[str, object]) -> str:
    body = {"Name": "web", "TaskTemplate": {"ContainerSpec": {}, **template}}
    found = fields.of_spec(View(), decode_spec(json.dumps(body).encode(), NEWEST_API))
    return "\n".join(f"{key[0]}: {fields.shown(found, key)}" for key in found)


def mounted(**options: str) -> dict[str, object]:
    driver = {"DriverConfig": {"Options": options}}
    return {"Mounts": [{"Type": "volume", "Target": "/data", "VolumeOptions": driver}]}


@pytest.mark.parametrize(
    "container",
    [
        {"Args": ["--password=hunter2", "--user=ada"]},
        {"Args": ["--token", "my hunter2", "ada"]},
        {"Env": ["DB=User=ada;Password=hunter2"]},
        {"Healthcheck": {"Test": ["CMD-SHELL", "PGPASSWORD=hunter2 psql -U ada"]}},
        {"Labels": {"traefik.http.middlewares.ada.basicauth.users": "me:hunter2"}},
        mounted(o="username=ada,password=hunter2"),
        mounted(password="hunter2", user="ada"),
    ],
)
def test_passwords_of_a_container_are_hidden(container: dict[str, object]) -> None:
    text = shown({"ContainerSpec": container})
    assert "ada" in text
    assert "hunter2" not in text


def test_the_token_of_a_log_driver_is_hidden() -> None:
    driver = {"Name": "splunk", "Options": {"splunk-token": "hunter2"}}
    assert "splunk-token: (hidden)" in shown({"LogDriver": driver})


def test_constraints_and_flags_are_not_taken_for_passwords() -> None:
    assert "hidden" not in shown({"Placement": {"Constraints": ["node.labels.key==a"]}})
    assert "hidden" not in shown({"ContainerSpec": {"Args": ["--no-password", "--port=1"]}})
