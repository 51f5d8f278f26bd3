"""Services that extend others, and files that include others."""

import re
from collections.abc import Mapping

import pytest

from swarmd.compose import ComposeError, Loaded, load
from swarmd.compose.format.schema import FORBIDDEN
from swarmd.deploy.project import Asked, find
from swarmd.errors import InvalidArgumentError

MAIN = "deploy/stack.yml"


def read(files: Mapping[str, str]) -> Loaded:
    """Main file first; the others by their paths from its folder."""

    def read_file(path: str) -> str:
        if path not in files:
            raise FileNotFoundError(path)
        return files[path]

    return load([(MAIN, files["main"])], {"A": "client"}, read_file=read_file, folder="/srv/deploy")


def refusal(files: Mapping[str, str]) -> str:
    with pytest.raises(ComposeError) as caught:
        read(files)
    return str(caught.value)


def test_a_service_is_laid_over_the_one_that_it_extends() -> None:
    text = """
services:
  base: {image: busybox, user: root, environment: {A: "1", B: "1"}, ports: ["80:80"]}
  middle: {extends: base, environment: {B: "2"}}
  web:
    extends: {service: middle}
    environment: [C=3]
    ports: ["81:81"]
"""
    web = read({"main": text}).model["services"]["web"]
    assert web.get("environment") == {"A": "1", "B": "2", "C": "3"}
    assert [port["published"] for port in web.get("ports", [])] == [80, 81]
    assert (web.get("image"), web.get("user")) == ("busybox", "root")
    assert "extends" not in web


def test_reset_and_override_take_out_of_what_is_extended() -> None:
    text = """
services:
  base: {image: busybox, environment: {A: "1", B: "1"}, ports: ["80:80"]}
  web: {extends: base, environment: {A: !reset null}, ports: !override ["81:81"]}
"""
    web = read({"main": text}).model["services"]["web"]
    assert web.get("environment") == {"B": "1"}
    assert [port["published"] for port in web.get("ports", [])] == [81]


def test_paths_in_another_file_are_meant_from_its_own_folder() -> None:
    files = {
        "main": "services: {web: {extends: {file: common/base.yml, service: app}}}",
        "common/base.yml": """
services:
  app: {image: "${IMAGE:-busybox}", env_file: app.env, volumes: ["./data:/data"], links: ["db:sql"]}
  other: {this: is not looked at}
""",
        "common/app.env": "B=b\n",
    }
    found = read(files)
    web = found.model["services"]["web"]
    assert list(found.model["services"]) == ["web"]
    assert web.get("environment") == {"B": "b"}
    assert web.get("volumes", [{}])[0].get("source") == "/srv/deploy/common/data"
    assert [str(note)[:47] for note in found.notes] == [
        "deploy/common/base.yml:3: service app: links (u"
    ]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (
            "services:\n  a: {extends: b}\n  b: {extends: a}",
            "deploy/stack.yml:3: service b: extends: a extends itself, directly or indirectly",
        ),
        (
            "services:\n  a: {extends: b}",
            "deploy/stack.yml:2: service a: extends: deploy/stack.yml has no service b",
        ),
        (
            "services:\n  a: {extends: {file: no.yml, service: b}}",
            "deploy/stack.yml:2: service a: extends: no.yml not found",
        ),
        (
            "services:\n  a: {extends: {file: old.yml, service: b}}",
            (
                "deploy/old.yml:3: Compose file contains unsupported options:\n\n"
                f"volume_driver: {FORBIDDEN['volume_driver']} (deploy/old.yml:3, service b)"
            ),
        ),
        (
            "services:\n  a: {extends: {file: x}}",
            "deploy/stack.yml:2: services.a.extends service is required",
        ),
    ],
)
def test_what_cannot_be_extended_is_refused(text: str, problem: str) -> None:
    old = "services:\n  b:\n    volume_driver: nfs\n"
    assert refusal({"main": text, "old.yml": old}) == problem


def test_what_a_file_includes_is_as_good_as_its_own() -> None:
    files = {
        "main": """
include:
  - db/compose.yml
  - {path: [queue/a.yml, queue/b.yml], project_directory: queue, env_file: queue.env}
services:
  web: {image: busybox, networks: [back]}
""",
        "db/compose.yml": """
include: [more.yml]
services:
  db: {image: "db:$TAG", hostname: $A, volumes: ["./data:/data"], networks: [back]}
networks: {back: {}}
""",
        "db/.env": "TAG=16\nA=file\n",
        "db/more.yml": "services: {backup: {image: busybox}}",
        "queue/a.yml": 'services: {queue: {image: "queue:$TAG", command: a}}',
        "queue/b.yml": "services: {queue: {command: b}}",
        "queue.env": "TAG=3\n",
    }
    found = read(files)
    services = found.model["services"]
    assert list(services) == ["backup", "db", "queue", "web"]
    assert (services["db"].get("image"), services["db"].get("hostname")) == ("db:16", "client")
    assert services["db"].get("volumes", [{}])[0].get("source") == "/srv/deploy/db/data"
    assert (services["queue"].get("image"), services["queue"].get("command")) == ("queue:3", ["b"])
    assert list(found.model["networks"]) == ["back"]
    assert found.place("services", "db", "image").document.name == "deploy/db/compose.yml"


@pytest.mark.parametrize(
    ("included", "problem"),
    [
        ("include: [a.yml]", "deploy/a.yml:1: include: deploy/a.yml includes itself"),
        ("include: [b.yml]", "deploy/a.yml:1: include: b.yml not found"),
        ("- x", "deploy/a.yml:1: top-level object must be a mapping"),
    ],
)
def test_what_cannot_be_included_is_refused(included: str, problem: str) -> None:
    main = "include: [a.yml]\nservices: {web: {image: busybox}}"
    assert refusal({"main": main, "a.yml": included}) == problem


def test_the_same_may_be_declared_twice() -> None:
    network = "networks: {back: {driver: overlay}}"
    found = read({"main": f"include: [a.yml]\n{network}\n", "a.yml": network})
    assert list(found.model["networks"]) == ["back"]


def test_two_included_files_are_not_merged() -> None:
    files = {name: f"services: {{web: {{image: {name}}}}}" for name in ("a.yml", "b.yml")}
    said = refusal({"main": "include: [a.yml, b.yml]", **files})
    assert said.startswith("deploy/stack.yml:1: include: services.web ")
    assert "two included files" in said


INCLUDED = {
    "web/compose.yml": """
services:
  web:
    image: web:$TAG
    ports: ["80:80"]
    dns: [192.0.2.1]
    cpus: 1
    env_file: web.env
    environment: {A: included}
    volumes: ["./html:/html", "data:/data"]
  debug: {image: busybox}
volumes: {data: {external: true}}
""",
    "web/.env": "TAG=2",
    "web/web.env": "A=file\nB=file\nC=file",
    "own.env": "A=own\nB=own",
}
OVERRIDE = """
services:
  web:
    ports: !reset []
    dns: !override [192.0.2.2]
    cpus: !reset null
    env_file: own.env
    volumes: ["./logs:/logs"]
    deploy: {labels: {swarmd.route: "shop.test:80"}}
  debug: !reset null
volumes: {data: }
"""


@pytest.mark.parametrize(
    "texts", [("include: [web/compose.yml]", OVERRIDE), (f"include: [web/compose.yml]{OVERRIDE}",)]
)
def test_the_including_files_change_an_included_service(texts: tuple[str, ...]) -> None:
    files = [(f"{number}.yml", text) for number, text in enumerate(texts)]
    found = load(files, {}, read_file=INCLUDED.__getitem__, folder="/srv", is_compose=True)
    (web,) = found.written["services"].values()
    assert (web["image"], web.get("ports"), web["dns"]) == ("web:2", None, ["192.0.2.2"])
    assert web["environment"] == {"A": "included", "B": "own", "C": "file"}
    assert [mount["source"] for mount in web["volumes"]] == ["/srv/web/html", "data", "/srv/logs"]
    assert web["deploy"]["labels"] == {"swarmd.route": "shop.test:80"}
    assert not web["deploy"].get("resources", {}).get("limits")
    assert found.written["volumes"]["data"]["external"]


@pytest.mark.parametrize(
    "address",
    ["git://a.test/b.git#main", "https://me:pw@a.test/b.git", "git@a.test:b.git", "oci://a.test/b"],
)
def test_a_remote_file_is_not_called_missing(address: str) -> None:
    cause = f"does not fetch .* {re.escape(address.replace('me:pw@', ''))}:"
    assert re.search(cause, refusal({"main": f"include: ['{address}']"}))
    extending = f"services: {{a: {{extends: {{file: '{address}', service: b}}}}}}"
    assert re.search(cause, refusal({"main": extending}))
    with pytest.raises(InvalidArgumentError, match=cause):
        find(Asked(files=[address]), {}, pytest.fail)
