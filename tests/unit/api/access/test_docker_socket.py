"""Whose mount of Docker's socket shows the swarm, and for how long."""

import pytest
from msgspec.structs import replace

from swarmd.model.node import NodeDescription
from swarmd.model.sameness import is_equivalent
from swarmd.model.user import Token
from swarmd.store.entry import PutCluster, PutNode
from tests.unit.api.access.parts import caller, spec

ENGINE_GRANT = "bind=/var/run/docker.sock managers"
MOUNT = {"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/var/run/docker.sock"}
PROJECT = {"swarmd.compose": "yes"}


def tool(choice="", *, image="tool:1", labels=None, **mount):
    container = {
        "Image": image,
        "Mounts": [MOUNT | mount],
        "Labels": {"swarmd.docker-socket": choice} if choice else {},
    }
    return spec("shop_tool", container=container, labels=labels or {})


def get_stored(client):
    view = client.api.cluster.view()
    return view.spec(view.service_named("shop_tool"))


async def create(client, body):
    return " ".join((await client.ok("POST /services/create", body))["Warnings"] or ())


async def update(client, body, **query):
    line = "POST /services/shop_tool/update"
    answer = await client.ok(line, body, version=client.version, **query)
    return " ".join(answer["Warnings"] or ())


async def change_cluster(client, **fields):
    cluster = client.api.cluster
    await cluster.commit(PutCluster(record=replace(cluster.view().cluster, **fields)))


@pytest.mark.parametrize(
    ("body", "choice"),
    [
        (tool(), "swarm"),
        (tool(ReadOnly=True), "swarm"),
        (tool(Source="/run/docker.sock", Target="/tmp/docker.sock"), "swarm"),
        (tool(Source="//var/run/docker.sock"), "swarm"),
        (tool(Source="/run/user/1000/docker.sock"), ""),
        (tool(Source="/var/run"), ""),
        (tool("engine"), "engine"),
        (tool(labels=PROJECT), "engine"),
        (tool("swarm", labels=PROJECT), "swarm"),
        (tool("engine") | {"DockerSocket": "swarm"}, "engine"),
    ],
)
async def test_a_new_service_keeps_its_choice_and_shows_its_spec_as_sent(root, body, choice):
    await create(root, body)
    first = get_stored(root)
    assert first.docker_socket == choice
    shown = (await root.ok("GET /services/shop_tool"))["Spec"]
    assert "DockerSocket" not in shown
    for part in ("Mounts", "Labels"):
        sent = body["TaskTemplate"]["ContainerSpec"][part]
        assert shown["TaskTemplate"]["ContainerSpec"].get(part, {}) == sent
    for again in (body, shown):
        await update(root, again)
        assert is_equivalent(get_stored(root), first)


async def test_an_older_service_keeps_the_engine_until_a_label_changes_that(root):
    with pytest.MonkeyPatch.context() as patch:  # as before 0.6
        patch.setattr("swarmd.stacks.docker_socket._choose", lambda *_: "")
        await create(root, tool())
    for body, query in (
        (tool(), {}),
        (tool(image="tool:2"), {}),
        (tool(), {"rollback": "previous"}),
    ):
        await update(root, body, **query)
        assert get_stored(root).docker_socket == ""

    await update(root, tool("swarm"))
    await update(root, tool(), rollback="previous")
    assert get_stored(root).docker_socket == ""
    await update(root, tool("swarm"))
    await update(root, tool())
    assert get_stored(root).docker_socket == "swarm"


async def test_an_opt_out_outlasts_its_label_with_a_warning(root):
    await create(root, tool("engine"))
    assert "--docker-socket swarm shop_tool" in await update(root, tool())
    assert get_stored(root).docker_socket == "engine"


async def test_a_mount_that_is_added_later_shows_the_swarm(root):
    await create(root, spec("shop_tool"))
    await update(root, tool())
    assert get_stored(root).docker_socket == "swarm"


async def test_a_change_between_stack_and_project_gains_nothing(root):
    await create(root, tool())
    await update(root, tool(labels=PROJECT))
    assert get_stored(root).docker_socket == "engine"
    await update(root, tool())
    assert get_stored(root).docker_socket == ""


@pytest.mark.parametrize("more", ["", "label=*", "bind=/run", "bind=/run/x/../swarmd.sock"])
async def test_a_grant_of_the_engines_socket_gets_no_wider(root, more):
    limited = root.of(grants=f"{ENGINE_GRANT} {more}")
    assert "you lack the grant bind=/run/swarmd.sock" in await create(limited, tool())
    await update(root, tool(image="tool:2"))
    await update(limited, tool(image="tool:3"))
    assert get_stored(root).docker_socket == ""
    line = "POST /services/shop_tool/update"
    for body in (tool("swarm"), tool("swarm", Type="tmpfs", Source="")):
        assert "bind=/run/swarmd.sock" in await limited.refused(line, body, version=root.version)
    await update(limited, tool("engine"))


@pytest.mark.parametrize("grant", ["bind=/run/swarmd.sock", "bind=/var/run/swarmd.sock:ro"])
async def test_a_grant_of_swarmds_socket_shows_the_swarm(root, grant):
    await create(root.of(grants=f"{ENGINE_GRANT} {grant}"), tool())
    assert get_stored(root).docker_socket == "swarm"


async def test_a_limited_caller_takes_over_no_task_that_has_the_swarm(root):
    rights = caller(grants=ENGINE_GRANT).rights
    token = Token(name="ci", digest="0" * 64, rights=rights, created_at=0, expires_at=2**62)
    await change_cluster(root, tokens=(token,))
    assert "ci can no longer deploy its stack" in await create(root, tool())
    limited = root.of(grants=ENGINE_GRANT)
    line = "POST /services/shop_tool/update"
    refusal = await limited.refused(line, tool(image="mine:1"), version=root.version)
    assert "bind=/run/swarmd.sock" in refusal

    await update(root.of("operate"), tool() | {"Mode": {"Replicated": {"Replicas": 2}}})
    assert get_stored(root).docker_socket == "swarm"

    await update(root, tool("engine"))
    refusal = await limited.refused(line, tool(), version=root.version, rollback="previous")
    assert "bind=/run/swarmd.sock" in refusal


@pytest.mark.parametrize("label", ["swarmd.volumes-from", "swarmd.pid-of"])
async def test_a_partner_does_not_pass_the_swarm_on(root, label):
    await create(root, tool())
    limited = root.of(stacks="bank", grants=f"service=shop_tool label={label} network=proxy")
    body = spec("bank_guest", container={"Labels": {label: "shop_tool"}})
    assert "bind=/run/swarmd.sock" in await limited.refused("POST /services/create", body)


async def test_a_deployment_names_the_nodes_without_the_unit_on_which_it_may_run(root):
    cluster = root.api.cluster
    for node in cluster.view().nodes().values():
        description = NodeDescription(
            hostname=node.spec.role, holds_socket=node.spec.role != "worker"
        )
        await cluster.commit(PutNode(record=replace(node, description=description)))
    assert "does not hold swarmd's socket on worker," in await create(root, tool())
    body = tool()
    body["TaskTemplate"]["Placement"] = {"Constraints": ["node.role==manager"]}
    assert await update(root, body) == ""
