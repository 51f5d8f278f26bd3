"""From a file's `build` to the builder's arguments, and from a built image to its archive."""

import gzip
import io
import json
import tarfile
from pathlib import Path

import pytest

from swarmd import compose
from swarmd.client.digests import tagged
from swarmd.deploy.ship.archives import config_of, write_archive, zstd
from swarmd.deploy.ship.docker import Docker
from swarmd.deploy.ship.platforms import node_platforms
from swarmd.deploy.ship.recipes import recipes
from swarmd.deploy.ship.steps import with_images
from swarmd.engine.archive import digest_of
from swarmd.engine.built import BuiltVerifier, chains, without_known
from swarmd.errors import PreconditionError, WireError
from swarmd.model.names import built_name, built_parts, built_prefix, is_mutable
from swarmd.sim.fakes.engine_state import archive_of
from tests.unit.deploy.ship.helpers.ship import ALIKE, contents, inspected, load, recipe

MIXED = {**ALIKE, "linux/arm64": ["pi"]}
NAME = built_name("shop", "web", "arm64", digest_of(b""))


@pytest.mark.parametrize(
    ("build", "context", "flags"),
    [
        ("web", "/shop/web", ""),
        ("{dockerfile: ci/File, target: app}", "/shop", "--file=/shop/ci/File --target=app"),
        (
            "{context: 'https://git.test/a.git#b', dockerfile: F}",
            "https://git.test/a.git#b",
            "--file=F",
        ),
        (
            "{args: [A=1, B=, TOKEN, UNSET]}",
            "/shop",
            "--build-arg=A=1 --build-arg=B= --build-arg=TOKEN=hidden",
        ),
        (
            "{no_cache: true, pull: false, labels: {a: b}, x-own: 1}",
            "/shop",
            "--no-cache --label=a=b",
        ),
        (
            "{shm_size: 1k, cache_from: [a, b]}",
            "/shop",
            "--shm-size=1024 --cache-from=a --cache-from=b",
        ),
        ("{ssh: [default, k=~/k]}", "/shop", "--ssh=default --ssh=k=/home/me/k"),
        ("{additional_contexts: {a: ../a}}", "/shop", "--build-context=a=/a"),
        ("{secrets: [{source: file, target: t}]}", "/shop", '--secret=id=t,"src=/shop/a,b"'),
    ],
)
def test_keys_become_flags(build: str, context: str, flags: str) -> None:
    found = recipe(f"build: {build}")
    assert (found.context, found.flags) == (context, ("--platform=linux/amd64", *flags.split()))


def test_zeros_in_a_compose_project_ask_for_nothing() -> None:
    build = "{context: '', no_cache: false, pull: false, target: '', secrets: []}"
    files = [("compose.yaml", f"services: {{web: {{build: {build}}}}}")]
    (found,) = recipes(compose.load(files, {}, folder="/shop", is_compose=True), "/shop", ALIKE)
    assert (found.context, found.flags[1:], found.of_buildx) == ("/shop", (), ())


def test_docker_need_not_see_the_file_that_an_image_is_saved_in(tmp_path, monkeypatch) -> None:
    program = tmp_path / "docker"
    program.write_text('#!/bin/sh\n[ "$2" != absent ] || { echo none >&2; exit 1; }\necho "$@"\n')
    program.chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    Docker().save("id", tmp_path / "saved")
    assert (tmp_path / "saved").read_text() == "save id\n"
    with pytest.raises(PreconditionError, match=r"`docker save` failed .*: none"):
        Docker().save("absent", tmp_path / "saved")


@pytest.mark.parametrize(
    "keys",
    ["provenance: false, sbom: 'false'", "privileged: false, entitlements: [], tags: []"],
)
def test_a_key_that_asks_for_nothing_changes_no_build(keys: str) -> None:
    assert recipe(f"build: {{context: ., {keys}}}").flags == recipe("build: .").flags


def test_a_secret_is_on_no_command_line() -> None:
    found = recipe("build: {secrets: [token]}")
    assert found.flags[1] == "--secret=id=token,env=SWARMD_BUILD_SECRET_0"
    assert found.variables == {"SWARMD_BUILD_SECRET_0": "hidden"}


@pytest.mark.parametrize(
    ("service", "said"),
    [
        ("build: {privileged: true}", "service web: build.privileged: swarmd does not build with"),
        ("build: {provenance: mode=max}", "build.provenance: swarmd does not build with"),
        ("build: {sbom: true}", "build.sbom: swarmd does not build with"),
        ("build: [a]", "must be a string or mapping"),
        ("build: {target: [a]}", "target must be a string"),
        ("build: {secrets: [absent]}", "the secret absent needs"),
        ("build: {additional_contexts: ['a=service:b']}", "another service's image"),
        ("build: {platforms: [linux/amd64, linux/arm64]}", "one platform"),
        ("build: ., platform: linux/arm64", r"no node runs linux/arm64, .* linux/amd64 \(a, b\)"),
    ],
)
def test_what_cannot_be_built_is_refused_at_its_place(service: str, said: str) -> None:
    with pytest.raises(compose.ComposeError, match=said):
        recipe(service)


def test_nodes_of_two_architectures_need_a_choice_which_places_the_tasks() -> None:
    def node(name: str, machine: str, availability: str = "active") -> dict:
        description = {"Hostname": name, "Platform": {"Architecture": machine}}
        return {"Description": description, "Spec": {"Availability": availability}}

    nodes = [node("a", "x86_64"), node("b", "x86_64"), node("pi", "aarch64")]
    assert node_platforms([*nodes, node("old", "armv7l", "drain"), node("new", "")]) == MIXED
    with pytest.raises(compose.ComposeError, match=r"linux/arm64 \(pi\).*`platform: linux/amd64`"):
        recipe("build: .", MIXED)
    assert recipe("build: ., platform: linux/arm64/v8", MIXED).platform == "linux/arm64/v8"
    template = tagged({"TaskTemplate": {"ContainerSpec": {"Image": NAME}}})["TaskTemplate"]
    assert template["Placement"] == {"Platforms": [{"Architecture": "arm64", "OS": "linux"}]}


def test_files_merge_their_builds_and_an_included_one_keeps_its_folder() -> None:
    loaded = load(
        "include: [api/compose.yml]\nservices: {web: {build: {context: web, args: [A=1, B=1]}}}",
        "services: {web: {build: {args: {B: 2}}}}",
        beside="services: {api: {build: {target: app}}}",
    )
    found = {one.service: one for one in recipes(loaded, "/shop", ALIKE)}
    assert (found["api"].context, found["web"].context) == ("/shop/api", "/shop/web")
    assert found["web"].flags[1:] == ("--build-arg=A=1", "--build-arg=B=2")


def test_the_stack_runs_the_built_images_and_lacks_the_secrets_of_builds() -> None:
    loaded = load(
        "services:\n"
        "  web: {image: app, build: {secrets: [a, b]}, platform: linux/arm64}\n"
        "  worker: {image: 'app:latest', secrets: [b]}\n"
        "  db: {image: postgres}\n"
        "secrets: {a: {file: a}, b: {file: b}}"
    )
    found = with_images(loaded, {"web": NAME}, ["a", "b"])
    images = {name: one["image"] for name, one in found.model["services"].items()}
    assert images == {"web": NAME, "worker": NAME, "db": "postgres"}
    assert (list(found.model["secrets"]), found.notes) == (["b"], ())


def test_no_two_stacks_share_the_names_of_images() -> None:
    stacks = ("shop", "Shop", "shop_eu", "a_-b", "hex.53686f70", "a/b")
    names = [built_name(stack, "My_Web", "amd64", digest_of(b"")) for stack in stacks]
    assert len({built_parts(name).prefix for name in names}) == len(stacks)
    assert names[0].startswith(f"{built_prefix('shop')}my-web:amd64-")
    assert not is_mutable(names[0])


def test_only_the_content_of_an_image_decides_its_name() -> None:
    classic = {**inspected(b"a", Cmd=["sh"], Image="sha256:1", User="", Labels=None), "Id": "1"}
    other = {**inspected(b"a", Cmd=["sh"]), "Id": "2", "Created": "2026-01-01", "Variant": ""}
    assert config_of(classic) == config_of(other)
    assert config_of(other) != config_of(inspected(b"a", Cmd=["ash"]))
    assert config_of(other) != config_of(inspected(b"b", Cmd=["sh"]))


def saved(folder: Path, config: bytes, *layers: bytes) -> Path:
    files = {"config": config} | {str(number): one for number, one in enumerate(layers)}
    listed = [{"Config": "config", "Layers": list(files)[1:]}]
    with tarfile.open(folder / "saved", "w") as archive:
        for name, data in {**files, "manifest.json": json.dumps(listed).encode()}.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return folder / "saved"


@pytest.mark.parametrize("compress", [gzip.compress, zstd.compress], ids=["gzip", "zstd"])
def test_the_missing_layers_travel_uncompressed_in_either_store(tmp_path: Path, compress) -> None:
    config = config_of(inspected(b"base", b"zipped", b"plain"))
    sent = io.BytesIO()
    write_archive(sent, config, saved(tmp_path, config, b"base", compress(b"zipped"), b"plain"), 1)
    assert list(contents(zstd.decompress(sent.getvalue())).values()) == [
        config,
        b"zipped",
        b"plain",
    ]

    verifier = BuiltVerifier(NAME, digest_of(config), {digest_of(b"base"): 4}, 1 << 20)
    files = contents(verifier.feed(zstd.decompress(sent.getvalue())) + verifier.finish())
    [entry] = json.loads(files["index.json"])["manifests"]
    [manifest] = [data for data in files.values() if digest_of(data) == entry["digest"]]
    assert [layer["size"] for layer in json.loads(manifest)["layers"]] == [4, 6, 5]


def test_an_export_without_its_content_is_refused_with_the_remedy(tmp_path: Path) -> None:
    """The containerd store leaves out the config and all layers if it lacks one of them."""
    config = config_of(inspected(b"base"))
    whole = saved(tmp_path, config, b"base")
    with tarfile.open(whole) as source, tarfile.open(tmp_path / "part", "w") as part:
        part.addfile(source.getmember("manifest.json"), source.extractfile("manifest.json"))
    with pytest.raises(PreconditionError, match=r"left out config, .*remove the base image"):
        write_archive(io.BytesIO(), config, tmp_path / "part", 0)


def test_a_node_sends_a_known_layer_again_if_it_lies_above_a_new_one() -> None:
    layers = [digest_of(one) for one in (b"base", b"same", b"new", b"same")]
    rewriter = without_known(layers, chains(layers[:2]))
    data = archive_of(b"base", b"same", b"new")
    parts = [rewriter.feed(data[at : at + 3]) for at in range(0, len(data), 3)]
    assert list(contents(b"".join(parts) + rewriter.finish()).values()) == [b"same", b"new"]


@pytest.mark.parametrize(
    "config",
    [
        b'{"rootfs": {"diff_ids": []}, "RootFS": {"diff_ids": ["theirs"]}}',
        b'{"rootfs": {"diff_ids": [], "DIFF_IDS": ["theirs"]}}',
        b'{"rootfs": {"diff_ids": ["theirs"]}, "rootfs": {"diff_ids": []}}',
        b'{"rootfs": {"diff_ids": ["theirs"]}, "os": "\xff"}',
        b'{"rootfs": {"diff_ids": ["theirs"]}, "layers": 1}',
    ],
)
def test_a_config_in_which_an_engine_could_find_other_layers_is_refused(config: bytes) -> None:
    verifier = BuiltVerifier(NAME, digest_of(config), {}, 1 << 20)
    verifier.feed(archive_of(config))
    with pytest.raises(WireError, match="not as swarmd writes it"):
        verifier.finish()
