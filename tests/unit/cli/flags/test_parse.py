"""Values of flags, and Docker's words for those that are none."""

from collections.abc import Callable
from typing import Any

import pytest

from swarmd.cli.flags import parse
from swarmd.cli.flags.mounts import file_reference, mount, network
from swarmd.cli.flags.ports import ports
from swarmd.errors import InvalidArgumentError

S = 1_000_000_000


@pytest.mark.parametrize(
    ("function", "text", "value"),
    [
        (parse.unsigned, "0x10", 16),
        (parse.unsigned, "010", 8),
        (parse.unsigned, "0", 0),
        (parse.integer, "-5", -5),
        (parse.integer, "010", 8),
        (parse.ratio, ".3", 0.3),
        (parse.duration, "1m30s", 90 * S),
        (parse.memory, "64m", 64 * 1024**2),
        (parse.nano_cpus, "1/4", S // 4),
        (parse.words, 'sh -c "a b" # c', ["sh", "-c", "a b"]),
        (parse.extra_host, "a:1.2.3.4", "a:1.2.3.4"),
        (parse.extra_host, "a=[::1]", "a:::1"),
        (parse.placement_preference, "spread=node.labels.x=1", {"Spread": {"SpreadDescriptor": "node.labels.x=1"}}),
        (parse.generic_resource, "gpu=2", {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}),
        (parse.ulimit, "nofile=10:20", {"Name": "nofile", "Soft": 10, "Hard": 20}),
        (parse.ulimit, "core=-1", {"Name": "core", "Soft": -1, "Hard": -1}),
        (parse.credential_spec, "config://c", {"Config": "c"}),
        (parse.credential_spec, "", {}),
        (parse.csv_fields, 'a=b,"c=d,e"', ["a=b", "c=d,e"]),
    ],
)  # fmt: skip
def test_a_value_is_read(function: Callable[[str], Any], text: str, value: object) -> None:
    assert function(text) == value


@pytest.mark.parametrize(
    ("function", "text", "problem"),
    [
        (parse.unsigned, "x", 'strconv.ParseUint: parsing "x": invalid syntax'),
        (parse.unsigned, "0999", 'strconv.ParseUint: parsing "0999": invalid syntax'),
        (parse.unsigned, str(2**64), "value out of range"),
        (parse.integer, "x", 'strconv.ParseInt: parsing "x": invalid syntax'),
        (parse.ratio, "x", 'strconv.ParseFloat: parsing "x": invalid syntax'),
        (parse.duration, "5", 'time: missing unit in duration "5"'),
        (parse.positive_duration, "-1s", "duration cannot be negative"),
        (parse.memory, "x", "invalid size: 'x'"),
        (parse.nano_cpus, "x", "failed to parse x as a rational number"),
        (parse.words, "'", "EOF found when expecting closing quote"),
        (parse.label, "=x", "invalid label '=x': empty name"),
        (parse.ip, "x", "IP address is not correctly formatted: x"),
        (parse.extra_host, "x", 'bad format for add-host: "x"'),
        (parse.extra_host, "a:b", 'invalid IP address in add-host: "b"'),
        (parse.placement_preference, "x", 'must be of the format "<strategy>=<arg>"'),
        (parse.placement_preference, "pack=x", "unsupported placement preference pack"),
        (parse.generic_resource, "gpu=x", "Named Generic Resources is not supported"),
        (parse.generic_resource, "gpu", "expected `name=value`"),
        (parse.ulimit, "x", "invalid ulimit argument: x"),
        (parse.ulimit, "core=5:4", "soft limit must be less than or equal to hard limit: 5 > 4"),
        (parse.credential_spec, "x", 'must be prefixed with "config://"'),
        (parse.csv_fields, 'a="b', 'parse error on line 1, column 3: bare "'),
    ],
)
def test_what_is_no_value_is_refused(
    function: Callable[[str], Any], text: str, problem: str
) -> None:
    with pytest.raises(InvalidArgumentError) as caught:
        function(text)
    assert problem in str(caught.value)


@pytest.mark.parametrize(
    ("text", "unix_time"),
    [
        ("1700000000.5", "1700000000.5"),
        ("2024-01-01T00:00:00Z", "1704067200.000000000"),
        ("42m", "997480.000000000"),
        ("1d", "913600.000000000"),
        ("1.5d", "870400.000000000"),
        ("1d12h", "870400.000000000"),
        ("9999d", "0.000000000"),
    ],
)
def test_a_time_is_a_date_or_an_age(
    text: str, unix_time: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(parse, "utc_now", lambda: 1_000_000.0)
    assert parse.moment("since", text) == unix_time


@pytest.mark.parametrize("text", ["yesterday", "d", "1dd", "1 d"])
def test_what_is_no_time_is_refused_with_examples(text: str) -> None:
    with pytest.raises(
        InvalidArgumentError, match=f'invalid --until {text}: use a time such as "3h"'
    ):
        parse.moment("until", text)


def test_a_variable_without_value_takes_the_clients() -> None:
    environment = {"HOME": "/root"}
    assert parse.env("HOME", environment) == "HOME=/root"
    assert parse.env("NOPE", environment) == "NOPE"
    assert parse.env("HOME=", environment) == "HOME="


def test_an_env_file_has_comments_and_names_without_values() -> None:
    text = "# c\n\n A=1\nHOME\nNOPE\nB=x y\n"
    assert parse.env_file(text, "f", {"HOME": "/root"}) == ["A=1", "HOME=/root", "B=x y"]


@pytest.mark.parametrize(("text", "problem"), [("a b=1", "whitespace"), ("=1", "no variable")])
def test_an_env_files_error_names_file_and_line(text: str, problem: str) -> None:
    with pytest.raises(InvalidArgumentError, match=rf"\(f\): line 2: .*{problem}"):
        parse.env_file(f"A=1\n{text}\n", "f", {})


def port(target: int, published: int = 0, protocol: str = "tcp", mode: str = "ingress") -> object:
    found = {"Protocol": protocol, "TargetPort": target, "PublishMode": mode}
    return found | ({"PublishedPort": published} if published else {})


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("80", [port(80)]),
        ("8080:80", [port(80, 8080)]),
        ("53:53/udp", [port(53, 53, "udp")]),
        ("80-81:8080-8081", [port(8080, 80), port(8081, 81)]),
        ("80-81:70", [port(70, 80), port(70, 81)]),
        ("70-71", [port(70), port(71)]),
        ("target=80", [port(80)]),
        ("published=90,target=9,mode=host,protocol=UDP", [port(9, 90, "udp", "host")]),
    ],
)
def test_ports_have_a_short_and_a_long_syntax(text: str, wanted: list[object]) -> None:
    assert ports(text) == wanted


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("foo", "invalid containerPort: foo"),
        ("a:80", "invalid hostPort: a"),
        ("localhost:80:80", "invalid IP address: localhost"),
        ("[fe80::1%eth0]:80:80", "invalid IP address"),
        ("127.0.0.1:80", "invalid hostPort: 127.0.0.1"),
        ("1.2.3:80:80", "invalid IP address: 1.2.3"),
        ("80:", "no port specified: 80:<empty>"),
        ("80/x", "invalid proto: x"),
        ("80-82:70-71", "invalid ranges specified for container and host Ports"),
        ("82-80", "invalid containerPort: 82-80"),
        ("invalid=field", "invalid field key: invalid"),
        ("invalid,target=80", "invalid field: invalid"),
        ("protocol=x", "invalid protocol value 'x'"),
        ("mode=x", "invalid publish mode value (x): must be either 'ingress' or 'host'"),
        ("target=x", "invalid target port (x): value must be an integer: invalid syntax"),
        ("target=99999", "value out of range"),
        ("published=8080,protocol=tcp", "missing mandatory field 'target'"),
    ],
)
def test_what_is_no_port_is_refused(text: str, problem: str) -> None:
    with pytest.raises(InvalidArgumentError) as caught:
        ports(text)
    assert problem in str(caught.value)


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("dst=/x,src=v", {"Type": "volume", "Source": "v", "Target": "/x"}),
        (
            "type=bind,src=./a/../b,target=/x,readonly",
            {"Type": "bind", "Source": "/here/b", "Target": "/x", "ReadOnly": True},
        ),
        (
            "type=bind,src=/a,dst=/x,bind-propagation=rprivate,bind-recursive=readonly,ro",
            {
                "Type": "bind",
                "Source": "/a",
                "Target": "/x",
                "ReadOnly": True,
                "BindOptions": {"Propagation": "rprivate", "ReadOnlyForceRecursive": True},
            },
        ),
        (
            "dst=/x,volume-nocopy,volume-label=a=b,volume-driver=local,volume-opt=type=nfs",
            {
                "Type": "volume",
                "Target": "/x",
                "VolumeOptions": {
                    "NoCopy": True,
                    "Labels": {"a": "b"},
                    "DriverConfig": {"Name": "local", "Options": {"type": "nfs"}},
                },
            },
        ),
        (
            "type=tmpfs,dst=/x,tmpfs-size=1m,tmpfs-mode=1777",
            {
                "Type": "tmpfs",
                "Target": "/x",
                "TmpfsOptions": {"SizeBytes": 1024**2, "Mode": 0o1777},
            },
        ),
    ],
)
def test_a_mount_is_read(text: str, wanted: object) -> None:
    assert mount(text, "/here") == wanted


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("type=bind", "target is required"),
        ("type=,dst=/x", "type is required"),
        ("dst=/x,foo=bar", "unexpected key 'foo' in 'foo=bar'"),
        ("dst=/x,volume-foo=bar", "unexpected key 'volume-foo'"),
        ("vol:/x", "invalid field 'vol:/x' must be a key=value pair"),
        ("dst=/x,ro=maybe", "invalid value for ro: maybe"),
        ("type=tmpfs,dst=/x,tmpfs-size=x", "invalid value for tmpfs-size: x"),
        ("type=tmpfs,dst=/x,tmpfs-mode=9", "invalid value for tmpfs-mode: 9"),
        ("dst=/x,bind-propagation=x", "cannot mix 'bind-*' options with mount type 'volume'"),
        ("type=bind,dst=/x,bind-recursive=x", "invalid value for bind-recursive: x"),
        ("type=bind,dst=/x,bind-recursive=writable", "requires 'readonly'"),
        ("type=bind,dst=/x,ro,bind-recursive=readonly", "requires 'bind-propagation=rprivate'"),
    ],
)
def test_what_is_no_mount_is_refused(text: str, problem: str) -> None:
    with pytest.raises(InvalidArgumentError) as caught:
        mount(text, "/here")
    assert problem in str(caught.value)


def test_a_network_is_a_name_or_a_long_syntax() -> None:
    assert network("back") == {"Target": "back"}
    assert network("name=back,alias=a,alias=b,driver-opt=x=y") == {
        "Target": "back",
        "Aliases": ["a", "b"],
        "DriverOpts": {"x": "y"},
    }


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("alias=a", "network name/id is not specified"),
        ("name=a,foo=b", "invalid field key foo"),
        ("name=a,foo", "invalid field foo"),
        ("name=a,driver-opt=x", "invalid key value pair format in driver options"),
    ],
)
def test_what_is_no_network_is_refused(text: str, problem: str) -> None:
    with pytest.raises(InvalidArgumentError, match=problem):
        network(text)


def test_a_secret_is_a_name_or_a_long_syntax() -> None:
    plain = {"Name": "s", "UID": "0", "GID": "0", "Mode": 0o444}
    assert file_reference("s", "secret") == {"File": plain, "SecretName": "s"}
    assert file_reference("source=c,target=/etc/c,uid=5,mode=0400", "config") == {
        "File": {"Name": "/etc/c", "UID": "5", "GID": "0", "Mode": 0o400},
        "ConfigName": "c",
    }


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("target=x", "source is required"),
        ("source=s,foo=b", "invalid field in secret request: foo"),
        ("source=s,mode=x", "invalid mode specified: strconv.ParseUint"),
        ("source=s,foo", "invalid field 'foo' must be a key=value pair"),
    ],
)
def test_what_is_no_secret_is_refused(text: str, problem: str) -> None:
    with pytest.raises(InvalidArgumentError, match=problem):
        file_reference(text, "secret")


@pytest.mark.parametrize(
    ("function", "text", "usual"),
    [
        (parse.unsigned, "1_000", "1000"),
        (parse.integer, "-0_10", "-8"),
        (parse.ulimit, "nofile=010", "nofile=10"),
        (parse.csv_fields, '\n"a",b\r\n', "a,b"),
        (parse.extra_host, "db: 127.0.0.1", "db:127.0.0.1"),
        (ports, "80/", "80"),
        (lambda text: file_reference(text, "secret"), "src=a,target=", "a"),
        (lambda text: mount(text, "/"), "dst=/a,bind-recursive=enabled", "dst=/a"),
    ],
)
def test_rare_spellings_mean_what_they_mean_to_docker(
    function: Callable[[str], Any], text: str, usual: str
) -> None:
    assert function(text) == function(usual)


def test_a_host_may_be_the_gateway() -> None:
    assert parse.swarm_hosts([parse.extra_host("outside=host-gateway")]) == ["host-gateway outside"]


def test_the_option_of_a_volume_keeps_its_blanks_and_quotes() -> None:
    options = mount('dst=/a,"volume-opt=o=a,password=""b "', "/")["VolumeOptions"]
    assert options["DriverConfig"]["Options"] == {"o": 'a,password="b '}


@pytest.mark.parametrize(
    ("function", "text", "problem"),
    [
        (parse.unsigned, "3\r", r'parsing "3\r": invalid syntax'),
        (parse.integer, str(2**63), "value out of range"),
        (parse.ulimit, "nofiles=1", "invalid ulimit type: nofiles"),
        (parse.ulimit, "nofile=-1:5", "soft: -1 (unlimited), hard: 5"),
        (parse.ulimit, "nofile=1:2:3", "too many limit value arguments"),
        (parse.csv_fields, "dst=/a,\n  ro", "write all fields on one line"),
        (parse.csv_fields, '"o=a,ro', 'column 8: extraneous or missing " in quoted-field'),
        (parse.csv_fields, '"o"=a', 'column 3: extraneous or missing " in quoted-field'),
        (lambda text: file_reference(text, "secret"), f"src=a,mode={2**32}", "out of range"),
        (lambda text: mount(text, "/"), "tmpfs-mode=-1", "invalid value for tmpfs-mode"),
    ],
)
def test_a_typing_error_is_refused_before_it_reaches_a_task(
    function: Callable[[str], Any], text: str, problem: str
) -> None:
    with pytest.raises(InvalidArgumentError) as caught:
        function(text)
    assert problem in str(caught.value)
