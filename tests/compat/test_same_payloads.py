"""Secrets and configs before swarmd and before an engine's own swarm mode.

What differs on purpose is not compared: new data under a name, which Docker refuses; names in another
case, which Docker finds; the filter `names` of configs, which it does not know.
"""

import base64
import json
import re
from collections.abc import Iterator, Mapping

import pytest

from tests.compat.twins import Twin, Twins

pytestmark = pytest.mark.real

_SLEEP = """busybox sh -c 'trap "exit 0" TERM; sleep 100000 & wait'"""


def _encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


@pytest.fixture(scope="module")
def stocked(twins: Twins) -> Iterator[Twins]:
    """Both with two secrets and two configs, one of each in use."""
    for noun in ("secret", "config"):
        twins.each(lambda twin, n=noun: twin.docker(f"{n} create -l a=b used -", "hush"))  # type: ignore[misc]  # mypy knows no defaults of lambdas
        twins.each(
            lambda twin, n=noun: twin.docker(f"{n} create --template-driver golang free -", "{{x}}")  # type: ignore[misc]  # likewise
        )
    twins.both(
        "service create -d --no-resolve-image --name user --secret used --replicas 0 "
        f"--config source=used,target=/etc/x,uid=5,mode=0400 {_SLEEP}"
    )
    yield twins
    twins.both("service rm user")
    twins.both("secret rm used free")
    twins.both("config rm used free")


_COMMANDS = [
    "{} ls", "{} ls -q", "{} ls -f name=us", "{} ls -f name=s", "{} ls -f label=a", "{} ls -f label=a=x",
    "{} ls -f label=c", "{} ls -f id=zz", "{} ls -f id=zz -f name=us", "{} ls -f foo=x",
    "{} ls --format json", "{} ls --format '{{{{.Name}}}} {{{{.Labels}}}}'", "{} inspect used",
    "{} inspect free used nope", "{} inspect --pretty used", "{} inspect -f '{{{{json .Spec}}}}' free",
    "{} rm nope", "{} rm used", "{} rm nope used", "{} create used -", "{} create", "{} create x",
    "{} create 'a b' -", "{} create -a -", "{} create a. -", "{} create '' -", "{} create -l a=b=c x /nope",
    "service inspect -f '{{{{json .Spec.TaskTemplate.ContainerSpec}}}}' user",
    "service create -d --name x --{} nope busybox",
    "service create -d --name x --{} source=used,target=a --{} source=free,target=a busybox",
    "service update -d --{}-rm used --{}-add free user", "service update -d --{}-rm free --{}-add used user",
]  # fmt: skip


@pytest.mark.parametrize("noun", ["secret", "config"])
@pytest.mark.parametrize("args", _COMMANDS)
def test_a_command_is_answered_alike(stocked: Twins, args: str, noun: str) -> None:
    command = args.replace("{}", noun).replace("{{{{", "{{").replace("}}}}", "}}")
    ours, reference = stocked.each(lambda twin: twin.docker(command, "data"))
    assert (ours.code, ours.err) == (reference.code, reference.err)
    assert _without_versions(ours.out) == _without_versions(reference.out)


def _without_versions(text: str) -> str:
    return re.sub(r'"Index": ?\d+', "", text)


_BODIES: Mapping[str, object] = {
    "nothing": {},
    "no name": {"Data": "aGk="},
    "a bad name": {"Name": "a/b", "Data": "aGk="},
    "a long name": {"Name": "a" * 65, "Data": "aGk="},
    "no data": {"Name": "x"},
    "empty data": {"Name": "x", "Data": ""},
    "too much data": {"Name": "x", "Data": _encoded(bytes(1_024_000))},
    "a driver without a name": {"Name": "x", "Data": "aGk=", "Driver": {}},
    "a name that is taken": {"Name": "used", "Data": "aGk="},
    "a name that is taken in another case": {"Name": "USED", "Data": "aGk="},
}


@pytest.mark.parametrize(
    ("what", "noun"),
    # Configs have no drivers.
    [
        *((what, "secret") for what in _BODIES),
        *((what, "config") for what in _BODIES if "driver" not in what),
    ],
)
def test_a_body_is_refused_alike(stocked: Twins, what: str, noun: str) -> None:
    ours, reference = stocked.each(lambda twin: twin.ask("POST", f"/{noun}s/create", _BODIES[what]))
    assert ours == reference
    assert ours[0] >= 400


@pytest.mark.parametrize("data", ["secret", "x", "plain text", "aGk_", "aGk=x", "aa==aa", "=", "ü"])
def test_what_is_no_base64_is_refused_at_the_same_byte(stocked: Twins, data: str) -> None:
    """Docker says it with names of Go's types before it."""
    body = {"Name": "x", "Data": data}
    ours, reference = stocked.each(lambda twin: twin.ask("POST", "/configs/create", body))
    assert ours[0] == reference[0] == 400
    assert ours[1].rpartition(": ")[2] == reference[1].rpartition(": ")[2]


@pytest.mark.parametrize("noun", ["secret", "config"])
def test_the_largest_that_docker_takes_is_taken(stocked: Twins, noun: str) -> None:
    limit = {"secret": 512_000, "config": 1_024_000}[noun]

    def story(twin: Twin) -> list[object]:
        answers = []
        for size in (limit, limit - 1):
            body = {"Name": "large", "Data": _encoded(b"x" * size)}
            answers.append(twin.ask("POST", f"/{noun}s/create", body))
        assert answers[-1][0] == 201
        identity = answers[-1][1].pop("ID")
        return [*answers, twin.ask("DELETE", f"/{noun}s/{identity}")]

    ours, reference = stocked.each(story)
    assert ours == reference


@pytest.mark.parametrize("noun", ["secret", "config"])
def test_labels_are_updated_alike(stocked: Twins, noun: str) -> None:
    def story(twin: Twin) -> list[object]:
        path = f"/{noun}s/free"
        found = twin.ask("GET", path)[1]
        version = found["Version"]["Index"]
        spec = found["Spec"]
        kept = twin.ask("POST", f"{path}/update?version={version}", {**spec, "Labels": {"n": "m"}})
        shown = twin.plain(json.dumps(twin.ask("GET", path)[1]["Spec"], sort_keys=True))
        return [
            kept,
            shown,
            twin.ask("POST", f"{path}/update?version={version}", spec),
            twin.ask("POST", f"{path}/update?version=x", spec),
            twin.ask("POST", f"{path}/update", spec),
            twin.ask("POST", f"{path}/update?version=99999", {**spec, "Name": "other"}),
            twin.ask("POST", f"/{noun}s/nope/update?version=1", spec),
        ]

    ours, reference = stocked.each(story)
    assert ours == reference


@pytest.mark.parametrize("noun", ["secret", "config"])
def test_malformed_references_of_a_service_are_refused_alike(stocked: Twins, noun: str) -> None:
    word = noun.capitalize()

    def story(twin: Twin) -> list[object]:
        identity = twin.ask("GET", f"/{noun}s/free")[1]["ID"]
        file = {"Name": "t", "UID": "0", "GID": "0", "Mode": 292}
        answers = []
        for parts in (
            {},
            {f"{word}ID": identity, "File": file},
            {f"{word}Name": "free", "File": file},
            {f"{word}ID": identity, f"{word}Name": "free", "File": {**file, "Name": ""}},
            {f"{word}ID": identity, f"{word}Name": "used", "File": file},
            {f"{word}ID": "nope", f"{word}Name": "nope", "File": file},
            {f"{word}ID": identity, f"{word}Name": "free"},
            {f"{word}Name": "free", "File": file, "Runtime": {}},
        ):
            container = {"Image": "busybox", f"{word}s": [parts]}
            body = {"Name": "x", "TaskTemplate": {"ContainerSpec": container}}
            answers.append(twin.ask("POST", "/services/create", body))
        return answers

    ours, reference = stocked.each(story)
    assert ours == reference
