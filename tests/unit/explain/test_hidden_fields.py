"""Plans, differences and the history hide what looks like a password, wherever a spec has it."""

import json

import pytest

from swarmd.engine.version import NEWEST_API
from swarmd.explain import fields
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
        {"Labels": {"traefik.http.middlewares.ada.headers.customRequestHeaders.A": "hunter2"}},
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


@pytest.mark.parametrize(
    "container",
    [
        {
            "Env": [
                "POSTGRES_PASSWORD_FILE=/run/secrets/db_password",
                "TLS_KEY_PATH=/etc/tls/key.pem",
            ]
        },
        {"Env": ["API_TOKEN=/run/secrets/token"]},
        {"Env": ['API_TOKEN={{secret "token"}}', 'PASSWORD={{ secret "p" | urlquery }}']},
        {"Args": ["--password-file", "/etc/db", "--key-file=./key.pem"]},
        {"Args": ["sh", "-c", "PGPASSWORD=$(cat /run/secrets/db_password) pg_dump"]},
        {"Args": ["sh", "-c", 'export PGPASSWORD="$(< /db)"; a --token $TOKEN --key=${key}']},
        {"Args": ["sh", "-c", "PGPASSWORD=`cat /db` psql; PASS=$(cat $PASS_FILE); b"]},
    ],
)
def test_what_only_says_where_a_password_is_is_shown(container: dict[str, object]) -> None:
    assert "hidden" not in shown({"ContainerSpec": container})


@pytest.mark.parametrize(
    "container",
    [
        {
            "Env": [
                "PASSWORD=/hunter2",
                "PASSWORD_FILE=hunter2",
                "TOKEN=$hunter2",
                "KEY=$2y$hunter2",
            ]
        },
        {"Args": ["sh", "-c", "PASS=$(echo hunter2) a; KEY=${KEY:-hunter2} b; TOKEN=$A:hunter2"]},
    ],
)
def test_a_password_that_resembles_a_path_or_variable_is_hidden(
    container: dict[str, object],
) -> None:
    assert "hunter2" not in shown({"ContainerSpec": container})
