"""Which passwords of a template are public, and which name sets a password."""

import pytest

from swarmd.errors import InvalidArgumentError
from tests.unit.apps.helpers.convert import get_web, make_app

ROUTE = '[[config.domains]]\nserviceName = "web"\nport = 80\n'
HASH = "$argon2id$v=19$m=65536,t=3,p=4$c2FsdHNhbHQ$aGFzaGhhc2g"
MOUNTS = {"volumes": ["../files/users:/users"]}
OVERRIDE = "file of --override"


def with_file(content: str) -> str:
    return f"[[config.mounts]]\nfilePath = 'users'\ncontent = '{content}'\n"


def with_env(**variables: str) -> dict:
    return {"environment": variables}


@pytest.mark.parametrize(
    ("toml", "service", "name", "remedy"),
    [
        ("", with_env(ROOT_PASSWORD="open"), "ROOT_PASSWORD", "add --set ROOT_PASSWORD=VALUE"),
        ("", {"environment": ["APP_KEY=open"]}, "APP_KEY", "add --set APP_KEY=VALUE"),
        ("", with_env(PASS="${PASS:-open}"), "PASS", "add --set PASS=VALUE"),
        ("config.env = ['PASS=']\n", with_env(PASS="${PASS:-open}"), "PASS", "--set PASS=VALUE"),
        (
            "variables.admin = 'open'\nconfig.env = ['ROOT_PASSWORD=${admin}']\n",
            {"env_file": ".env"},
            "admin",
            "add --set admin=VALUE",
        ),
        (f"variables.login = '{HASH}'\n" + with_file("${login}"), MOUNTS, "login", "login=HASH"),
        (with_file(f"ada:{HASH}"), MOUNTS, "a hash in its file /users", OVERRIDE),
        (with_file("password: open"), MOUNTS, "password in its file /users", OVERRIDE),
        ("", {"command": "serve --root-password open"}, "root-password in its command", OVERRIDE),
        ("", with_env(PASS="open", URL="db://a:open@db"), "PASS", OVERRIDE),
        ("", with_env(PASS="${PASS:-open}", URL="db://a:open@db"), "PASS", OVERRIDE),
        ("", with_env(PASS="${PASS:-open}") | {"labels": ["a=$PASS"]}, "PASS", OVERRIDE),
    ],
)
def test_a_public_password_is_named_with_what_replaces_it(toml, service, name, remedy):
    warnings = make_app(toml + ROUTE, service).project.warnings
    (warning,) = (text for text in warnings if "has a route" in text)
    assert f"and {name} is public" in warning
    assert remedy in warning
    assert not any("public" in text for text in make_app(toml, service).project.warnings)
    if remedy != OVERRIDE:
        app = make_app(toml + ROUTE, service, **{name: "mine"})
        assert (app.project.warnings, list(app.passwords.values())) == ([], ["mine"])
        assert "open" not in str(get_web(app))


@pytest.mark.parametrize(
    "service",
    [
        with_env(PASSWORD="$GENERATED", SMTP_PASSWORD="", TOKEN_LIFETIME="60"),
        with_env(PASSWORD_FILE="a", TLS_KEY="/key.pem", PUBLIC_KEY="abc", RESET_PASSWORD="true"),
        MOUNTS,
    ],
)
def test_what_is_no_public_password_gets_no_warning(service):
    toml = "config.env = ['GENERATED=${password}']\n" + with_file('SECRET = getenv("SECRET")')
    assert make_app(toml + ROUTE, service).project.warnings == []


def test_a_password_that_a_database_repeats_is_no_parameter():
    services = {
        "web": {"image": "app", **with_env(DB_PASSWORD="open")},
        "db": {"image": "db", **with_env(POSTGRES_PASSWORD="open")},
    }
    assert OVERRIDE in make_app(ROUTE, top={"services": services}).project.warnings[0]
    with pytest.raises(InvalidArgumentError, match="has no parameter DB_PASSWORD"):
        make_app(ROUTE, top={"services": services}, DB_PASSWORD="mine")


def test_an_unused_password_leads_to_the_hash_that_counts():
    toml = f"variables = {{password = 'open', login = '{HASH}'}}\n" + with_file("${login}") + ROUTE
    with pytest.raises(InvalidArgumentError, match=r"uses password: .* add --set login=HASH"):
        make_app(toml, MOUNTS, password="mine")


def test_both_spellings_of_a_password_set_all_its_uses():
    toml = "variables.db_pass = '${password}'\nconfig.env = ['DB_PASS=${db_pass}', 'MAIL=${db_pass}']\n"
    toml = toml + with_file("${db_pass}")
    service = {"env_file": ".env", **MOUNTS}
    app = make_app(toml, service, DB_PASS="mine")
    assert (app.passwords, app.record.secrets) == ({"db_pass": "mine"}, ("db_pass",))
    with pytest.raises(InvalidArgumentError, match="under two names"):
        make_app(toml, service, DB_PASS="mine", db_pass="other")
    with pytest.raises(InvalidArgumentError, match="add --set db_pass=VALUE instead"):
        make_app(toml, service, MAIL="mine")
