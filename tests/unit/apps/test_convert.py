"""What a template becomes, and which ones are refused."""

import pytest

from swarmd.apps.export import export_for_swarm, export_plain
from swarmd.apps.install import Choices, new_app
from swarmd.apps.record import Record
from swarmd.apps.secrets import mark, to_go_template
from swarmd.deploy.project import Asked, find
from swarmd.errors import InvalidArgumentError
from tests.unit.apps.helpers.convert import USES_VALUE, get_web, make_app

VARIABLE = '[variables]\nvalue = "%s"\n[config.env]\nVALUE = "${value}"\n'


def export(app, folder, write=export_for_swarm):
    write(app.project, "wiki", app.passwords, folder)


@pytest.mark.parametrize(
    ("written", "generator"),
    [
        ("password", "password:16"),
        ("password:40", "password:40"),
        ("base64", "base64:32"),
        ("hash", "hex:8"),
        ("uuid", "uuid"),
        ("jwt:32", "hex:64"),
    ],
)
def test_random_values_become_generated_secrets(written, generator):
    app = make_app(VARIABLE % f"${{{written}}}")
    assert app.project.model["secrets"] == {"value": {"x-swarmd-generate": generator}}
    assert get_web(app)["environment"] == {"VALUE": '{{secret "value"}}'}


def test_a_service_gets_a_token_without_its_key():
    more = """\nkey = "${password}"\nclaims = '{"role": "anon"}'\n[config"""
    app = make_app((VARIABLE % "${jwt:key:claims}").replace("\n[config", more))
    token = app.project.model["secrets"]["value"]["x-swarmd-generate"]
    assert (token["key"], token["claims"]["role"]) == ("key", "anon")
    assert (app.record.secrets, get_web(app)["secrets"]) == (("key", "value"), ["value"])


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("http://${domain}/x", "https://a.test/x"),
        ("http://${domain}:81", "http://a.test:81"),
        ("${timestamps:2030-01-01T00:00:00Z}", "1893456000"),
        ("${timestampms:2030-01-01}", "1893456000000"),
        ("${uuid}-${uuid}", '{{secret "value"}}-{{secret "value.2"}}'),
        ("db://me:${base64}@db", 'db://me:{{secret "value" | urlquery}}@db'),
        ("${OTHER:-fallback}", "fallback"),
        ("${HOME}", ""),
        ("${APP_NAME}", "wiki"),
        ("${jwt:value}", '{{secret "value"}}'),
        ("a\\.b\\\\c\\u0041", "a\\.b\\cA"),
    ],
)
def test_values(written, value):
    assert get_web(make_app(VARIABLE % written))["environment"]["VALUE"] == value


def test_braces_around_a_secret_stay_text():
    assert to_go_template("{{.A}} {" + mark("b")) == '{{"{"}}{.A}} {{"{"}}{{secret "b"}}'


def test_further_domains_are_below_the_first():
    toml = '[variables]\napi_domain = "${domain}"\nmain_domain = "${domain}"\n'
    for port, host in enumerate(("main_domain", "api_domain", "domain"), 1):
        toml += f'[[config.domains]]\nserviceName = "web"\nport = {port}\nhost = "${{{host}}}"\n'
    labels = get_web(make_app(toml))["deploy"]["labels"]
    assert labels == {"swarmd.route": "a.test:1,api.a.test:2,web-3.a.test:3"}


def test_a_port_without_a_host_port_is_not_published():
    [port] = get_web(make_app(service={"ports": [5432, "22:22"]}))["ports"]
    assert port["target"] == 22


@pytest.mark.parametrize("mount", ["../files/etc:/etc/app", "../files/etc/a:/etc/app/a"])
def test_an_inline_file_with_a_password_is_a_templated_config(mount):
    toml = '[[config.mounts]]\nfilePath = "/etc/a"\ncontent = "${password} ${SHELL}"'
    app = make_app(toml, {"volumes": [mount]})
    assert list(app.project.files.values()) == ['{{secret "file.etc-a"}} ${SHELL}']
    assert get_web(app)["configs"][0]["target"] == "/etc/app/a"
    assert get_web(app)["secrets"] == ["file.etc-a"]


@pytest.mark.parametrize("value", ["a$b ${domain} $$", "'a' # \"b\"\nC=\\n", " {a: [ü]} "])
@pytest.mark.parametrize("service", [{"environment": ["VALUE", "OWN"]}, {"env_file": ".env"}])
def test_an_export_has_typed_text_and_no_variable_of_the_client(value, service, tmp_path):
    export(make_app(VARIABLE % "x", service, value=value), tmp_path)
    project = find(Asked(directory=str(tmp_path)), {"OWN": "mine", "b": "mine"}, pytest.fail)
    environment = project.load()[0].model["services"]["web"]["environment"]
    assert (environment["VALUE"], "OWN" in environment) == (value, False)


def test_an_export_has_a_given_password_only_in_a_private_file(tmp_path):
    export(make_app(VARIABLE % "${password}", VALUE="pa$s"), tmp_path)
    assert (tmp_path / ".env").stat().st_mode & 0o777 == 0o600
    project = find(Asked(directory=str(tmp_path)), {}, pytest.fail)
    [secret] = project.load()[0].model["secrets"].values()
    assert project.variables[secret["environment"]] == "pa$s"


@pytest.mark.parametrize(
    ("service", "top"),
    [
        ({"env_file": "/mine.env"}, {}),
        ({"label_file": "../../mine"}, {}),
        ({"extends": {"file": "../mine.yml", "service": "web"}}, {}),
        ({"build": "."}, {}),
        ({"security_opt": ["seccomp=/mine.json"]}, {}),
        ({"volumes": ["../../mine:/a"]}, {}),
        ({"volumes": ["../files/../..:/a"]}, {}),
        ({"volumes": ["~/mine:/a"]}, {}),
        ({}, {"include": ["/mine.yml"]}),
        ({}, {"secrets": {"a": {"file": "/mine"}}}),
        ({}, {"configs": {"a": {"file": "../../mine"}}}),
        ({}, {"secrets": {"a": {"environment": "PATH"}}}),
    ],
)
def test_a_template_reads_nothing_of_the_client(service, top):
    with pytest.raises(InvalidArgumentError, match=r"^wiki/docker-compose.yml:\d+: .* template"):
        make_app("", service, top)


def test_a_small_template_cannot_fill_the_disk():
    configs = {f"c{number}": {"environment": "VALUE"} for number in range(2000)}
    with pytest.raises(InvalidArgumentError, match="expands to more than"):
        make_app(VARIABLE % ("x" * 500_000), {}, {"configs": configs})


DOUBLING = "".join(f'v{n} = "{f"${{v{n + 1}}}" * 9}"\n' for n in range(12)) + 'v12 = "x"\n'


@pytest.mark.parametrize(
    ("toml", "service", "message"),
    [
        ("\n[variables\n", {}, "toml:2: this is not valid TOML"),
        ("[config]\ndomains = 1", {}, "toml:2: Expected `array`"),
        (VARIABLE % "${dice:6}", {}, "toml:2: unknown variable or generator"),
        ('[config]\nenv = ["A=${dice:6}"]', {}, "toml:2: unknown generator"),
        (VARIABLE % "${password:99999}", {}, "toml:2: .* from 1 to 1024"),
        (VARIABLE % "${domain}", {}, "toml:2: .* add --domain"),
        (VARIABLE % '${b}"\nb = "${value}', {}, "toml:3: value refers to itself"),
        (f'[variables]\n{DOUBLING}[config.env]\nA = "${{v0}}"', {}, "exceed 4 MiB"),
        ('[[config.mounts]]\nfilePath = "../a"', {}, "toml:2: ../a is no path within"),
        ('[config]\nmounts = [{filePath = "a"}, {filePath = "a/b"}]', {}, "toml:2: .* a file"),
        ('[[config.domains]]\nserviceName = "db"\nport = 1', {}, "toml:2: .* no service db"),
        ("", {"user": "${WHO:?}"}, "yml:5: WHO needs a value: add --set WHO="),
        (VARIABLE % "${password}", {"labels": ["a=$VALUE"]}, "yml:5: .* would be visible"),
    ],
)
def test_a_refusal_names_file_and_line(toml, service, message):
    with pytest.raises(InvalidArgumentError, match=message):
        make_app(toml, service, domain="")


@pytest.mark.parametrize(
    ("choices", "message"),
    [
        ({"valeu": "1"}, "no parameter valeu"),
        ({"value": '{{secret "a"}}'}, "would expand"),
        ({"domain": "a.test:1,b.test"}, "takes a host name"),
    ],
)
def test_bad_choices_are_refused(choices, message):
    with pytest.raises(InvalidArgumentError, match=message):
        make_app(VARIABLE % "x", **choices)


def test_a_plain_export_needs_nothing_of_a_swarm(tmp_path):
    toml = """
        variables = {key = "${password}", given = "${password}", token = "${jwt:key}"}
        config.env = {KEY = "${key}", URL = "db://me:${given}@db", TOKEN = "${token}"}
        config.mounts = [{filePath = "a", content = "{{a}} $b ${key}"}]
    """
    service = {"env_file": ".env", "command": "run $KEY", "volumes": ["../files/a:/a"]}
    export(make_app(toml, service, given="p@$s"), tmp_path, export_plain)
    project = find(Asked(directory=str(tmp_path)), {}, pytest.fail)
    model = project.load()[0].model
    key = project.variables["SECRET_KEY"]
    web = model["services"]["web"]
    [config] = model["configs"].values()
    assert (len(key), web["environment"]["KEY"], web["command"]) == (16, key, ["run", key])
    assert web["environment"]["URL"] == "db://me:p%40%24s@db"
    assert web["environment"]["TOKEN"].count(".") == 2
    assert project.variables[config["environment"]] == "{{a}} $b " + key
    text = (tmp_path / "compose.yaml").read_text()
    assert not any(word in text for word in (key, "swarmd", "{{"))


ROUTED = VARIABLE % "${domain}" + '[[config.domains]]\nserviceName = "web"\nport = 80\n'


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("http://$VALUE", "https://a.test"),
        ("http://$VALUE:80/x", "https://a.test/x"),
        ("http://$VALUE:8080", "http://a.test:8080"),
        ("http://$VALUE.other", "http://a.test.other"),
        ("$TYPED", "http://a.test/typed"),
    ],
)
def test_the_apps_own_url_has_https(written, value):
    service = {"environment": {"URL": written, "TYPED": "$TYPED"}}
    app = make_app(ROUTED, service, TYPED="http://a.test/typed")
    assert (get_web(app)["environment"]["URL"], app.project.warnings) == (value, [])


@pytest.mark.parametrize(
    ("toml", "service", "warning"),
    [
        (ROUTED, {"environment": {"A": "listen 'http://$VALUE'"}}, "A says http"),
        (ROUTED, {"environment": {"HTTP_PROTOCOL": "http"}}, "HTTP_PROTOCOL says http"),
        (ROUTED, {"ports": [80, "53/udp"]}, "53/udp is not published"),
        (ROUTED, {"ports": [80, 25, 993]}, "the ports 25/tcp, 993/tcp are not published"),
        ("[[config.domain]]\nport = 80", {}, "toml:1: config.domain is no key of a template"),
        (f"{ROUTED}env = ['A=1']", {}, "config.domains.env is no key"),
        ("[[config.mounts]]\nfilepath = 'a'\ncontent = ''", {}, "config.mounts.filepath is no key"),
        ("", {"ports": [64738]}, "64738/tcp is not published"),
        ("", {"labels": ["traefik.tcp.routers.a.tls=true"]}, "Traefik routers"),
        ("", {"deploy": {"labels": ["swarmd.follow-image=@daily"]}}, "publisher of its image"),
        (VARIABLE % "${email}", USES_VALUE, "--set value=ADDRESS"),
    ],
)
def test_what_may_surprise_gets_a_warning(toml, service, warning):
    [text] = make_app(toml, service).project.warnings
    assert warning in text


@pytest.mark.parametrize("setting", ["DBPASS=a", "MASTERKEY=a", "SALT=a", "URL=https://k@h/1"])
def test_what_looks_like_a_password_is_not_remembered(setting):
    name, value = setting.split("=")
    record = make_app("", {"environment": {"A": f"${name}"}}, **{name: value}).record
    assert (record.settings, record.passwords) == ({}, (name,))


def test_a_password_that_only_the_compose_file_names_can_be_set():
    toml = '[variables]\ndb_password = "${password}"'
    service = {"environment": {"A": "$db_password"}}
    app = make_app(toml, service, db_password="chosen")
    assert get_web(app)["environment"] == {"A": '{{secret "db_password"}}'}
    assert list(app.passwords.values()) == ["chosen"]


def test_mounts_may_follow_an_empty_list_and_only_unknown_escapes_stay():
    toml = r"""[config]
mounts = []  # it's "empty
[[config.mounts]]
filePath = 'a\.conf'
content = ""\"
location ~ \.php$ { say "\tx\\" }\
   end""\"
""".replace('""\\"', '"""')
    app = make_app(toml, {"volumes": ["../files:/etc/app"]})
    assert app.project.files == {"files/a\\.conf": 'location ~ \\.php$ { say "\tx\\" }end'}


@pytest.mark.parametrize(
    ("is_from_0_4", "environment"),
    [
        (False, {"A": '{{secret "password"}}', "B": "shop", "C": "own", "D": "wiki"}),
        (True, {"A": "changethis", "B": "", "C": "own", "D": ""}),
    ],
)
def test_only_a_new_app_gets_the_values_that_its_template_has_meant(is_from_0_4, environment):
    toml = '[variables]\npassword = "changethis"\ndb = "shop"\nuser = "me"\n'
    toml += '[config.env]\nA = "${password}"'
    written = {"A": "$A", "B": "${db}", "C": "${user:-own}", "D": "$APP_NAME"}
    app = make_app(toml, {"environment": written})
    record = Record(stack="wiki", template="wiki") if is_from_0_4 else app.record
    assert get_web(new_app(app.entry, "wiki", Choices(), record))["environment"] == environment
