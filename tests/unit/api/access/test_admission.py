"""Deploying is not root: each door, the grant that opens it, and the ways around it."""

import re

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.api.access.admission import OWN_SETTINGS
from swarmd.api.access.known_fields import KNOWN, unknown_fields
from swarmd.api.access.writes import MOST_OBJECTS
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import SETTINGS
from swarmd.model.spec import SECOND, ContainerSpec
from swarmd.model.storage.loss import Loss
from swarmd.store.entry import Delete, Kind, PutCluster, PutLoss, PutNode
from tests.unit.api.access.parts import Client, owned, spec
from tests.unit.api.fake_cluster import worker

CREATE = "POST /services/create"
UPDATE = "POST /services/shop_web/update"
BIND = {"Mounts": [{"Type": "bind", "Source": "/etc", "Target": "/host"}]}


def _with(**container) -> dict:
    return spec(container=container)


def _mount(**mount) -> dict:
    return _with(Mounts=[{"Type": "volume", "Target": "/x", **mount}])


def _in(network: str, *aliases: str, **parts) -> dict:
    return spec(template={"Networks": [{"Target": network, "Aliases": aliases}]}, **parts)


def _on(constraint: str) -> dict:
    return spec(template={"Placement": {"Constraints": [constraint]}})


BINDING = {"DriverConfig": {"Options": {"type": "none", "o": "bind", "device": "/"}}}
SHARED = {"Propagation": "rshared"}
GPU = {"GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}]}
#: the grants that it needs, the last of them for this field, and the spec
_PRIVILEGED_HOOK = '[{"command": "a"}, {"command": "b", "privileged": true}]'
_AT_BANK = "node.labels.swarmd.home.bank_db.1==yes"
_REDIRECTED = {"swarmd.route": "a.test:80", "swarmd.route-redirect-from": "b.test"}
_PREVIEWED = {
    "swarmd.route": "shop.test:80",
    "swarmd.canary": "0%",
    "swarmd.canary-preview": "next.test",
}
DOORS = [
    ("bind=/etc", "the bind mount /etc needs", _with(**BIND)),
    (
        "bind=/etc:ro",
        "the bind mount /etc needs",
        _mount(Type="bind", Source="/etc/", ReadOnly=True),
    ),
    (
        "bind=/a privileged",
        "shared propagation",
        _mount(Type="bind", Source="/a", BindOptions=SHARED),
    ),
    ("volume-driver=local", "the driver local", _mount(Source="shop_x", VolumeOptions=BINDING)),
    ("volume-driver=local", "the driver local", _mount(VolumeOptions=BINDING)),
    ("volume=bank_data", "the volume bank_data", _mount(Source="bank_data")),
    ("image=4", "add a tag", _with(Image="4")),
    ("image=sha256:4c9f", "add a tag", _with(Image="sha256:4c9f")),
    ("volume=data", "the volume data", _mount(Source="data")),
    ("volume=*", "the volume", _mount(Source='{{"bank_data"}}')),
    ("capability=CAP_SYS_ADMIN", "the added capability", _with(CapabilityAdd=["sys_admin"])),
    ("capability=ALL", "the added capability", _with(CapabilityAdd=["ALL"])),
    ("privileged", "a privileged container", _with(Labels={"swarmd.privileged": "yes"})),
    ("privileged", "oom_score_adj", _with(OomScoreAdj=-1000)),
    ("device=/dev/sda", "the device /dev/sda", _with(Labels={"swarmd.devices": "/dev/sda"})),
    ("gpus", "GPUs", _with(Labels={"swarmd.gpus": "all"})),
    ("gpus", "a reserved GPU", spec(template={"Resources": {"Reservations": GPU}})),
    ("discover", "swarmd.api", _with(Labels={"swarmd.api": "discover"})),
    ("unconfined", "Seccomp", _with(Privileges={"Seccomp": {"Mode": "unconfined"}})),
    ("unconfined", "AppArmor", _with(Privileges={"AppArmor": {"Mode": "disabled"}})),
    ("unconfined", "an SELinux label", _with(Privileges={"SELinuxContext": {"Type": "spc_t"}})),
    ("sysctl=kernel.shmmax", "the sysctl kernel.shmmax", _with(Sysctls={"kernel.shmmax": "1"})),
    (
        "ulimit=rtprio",
        "the ulimit rtprio",
        _with(Ulimits=[{"Name": "rtprio", "Soft": 9, "Hard": 9}]),
    ),
    (
        "log-driver=syslog",
        "the log driver syslog",
        spec(template={"LogDriver": {"Name": "syslog"}}),
    ),
    (
        "port=22",
        "the published port 22",
        spec(EndpointSpec={"Ports": [{"TargetPort": 1, "PublishedPort": 22}]}),
    ),
    ("network=host", "the network", _in("host")),
    ("network=bridge", "the network", _in("bridge")),
    ("network=bank_net", "the network", _in("bank_net")),
    ("network=proxy alias=bankdb", "the network alias", _in("proxy", "bankdb")),
    ("network=proxy alias=pypi.org", "the network alias", _in("proxy", "pypi.org")),
    ("network=proxy alias=a.b", "the hostname a.b", _in("proxy", container={"Hostname": "a.b"})),
    ("alias=tasks.BANK_db", "the network alias", _in("shop_net", "tasks.BANK_db")),
    ("service=bank_web", "the name bank_web", spec("bank_web", labels={NAMESPACE_LABEL: "shop"})),
    (
        "label=swarmd.volumes-from service=bank_db",
        "volumes-from",
        _with(Labels={"swarmd.volumes-from": "bank_db"}),
    ),
    ("label=* service=later", "network-of", _with(Labels={"swarmd.network-of": "later"})),
    (
        "service=bank_db label=swarmd.network-of",
        "label swarmd.",
        _with(Labels={"swarmd.network-of": "bank_db"}),
    ),
    ("label=* service=bank_db", "pid-of", _with(Labels={"swarmd.pid-of": "bank_db"})),
    ("label=* service=bank_db", "ipc-of", _with(Labels={"swarmd.ipc-of": "bank_db"})),
    ("privileged", "post-start", _with(Labels={"swarmd.post-start": _PRIVILEGED_HOOK})),
    ("privileged", "pre-stop", _with(Labels={"swarmd.pre-stop": _PRIVILEGED_HOOK})),
    ("privileged", "the host's ipc", _with(Labels={"swarmd.ipc": "host"})),
    ("privileged", "the host's pid", _with(Labels={"swarmd.pid": "host"})),
    ("network=proxy alias=postgres", "the network alias", _in("proxy", "postgres")),
    ("service=bank_db", "the dependency on bank_db", spec(labels={"swarmd.depends-on": "bank_db"})),
    ("service=bank_db", "the placement", _on("node.hostname NEAR bank_db")),
    ("service=BANK_db", "the placement", _on("node.hostname APART BANK_db")),
    ("service=bank_later", "the placement", _on("node.hostname NEAR bank_later")),
    ("service=bank_db", "placement", _on("Node.Labels.swarmd.home.bank_db.1==yes")),
    ("volume=bank_data", "placement", _on("node.labels.swarmd.old-copy.bank_data!=yes")),
    ("service=bank_db", "placement", spec(labels={"swarmd.prefer": _AT_BANK})),
    ("host=*.shop.test", "the route for", spec(labels={"swarmd.route": "*.shop.test:80"})),
    (
        "host=a.test",
        "the route for a.test",
        spec(labels={"Traefik.http.routers.a.Rule": "Host(`a.test`)"}),
    ),
    ("host=shop.test", "the route for", spec(labels={"swarmd.route": "Shop.test/api:80"})),
    ("host=shop.test host=next.test", "the route for", spec(labels=_PREVIEWED)),
    ("host=a.test host=b.test", "the route for", spec(labels=_REDIRECTED)),
    ("secret=bank_key", "route-auth", spec(labels={"swarmd.route-auth": "bank_key"})),
    ("secret=later", "route-certificate", spec(labels={"swarmd.route-certificate": "key,later"})),
    ("label=swarmd.priority", "label swarmd.", spec(labels={"swarmd.priority": "9"})),
    ("label=swarmd.tolerate", "label swarmd.", spec(labels={"swarmd.tolerate": "*"})),
    ("label=swarmd.future", "label swarmd.", _with(Labels={"swarmd.future": "yes"})),
    ("managers", "the placement", _on("node.role == Manager")),
    ("managers", "the placement", _on("node.hostname==host-n1")),
]


@pytest.mark.slow
@pytest.mark.parametrize(("grants", "field", "body"), DOORS, ids=[one[0] for one in DOORS])
async def test_a_door_opens_only_with_its_grant(
    root: Client, grants: str, field: str, body: dict
) -> None:
    others, _, last = grants.rpartition(" ")
    message = await root.of(grants=others).refused(CREATE, body)
    assert any(field in line and last.rstrip("*") in line for line in message.split("\n")), message
    assert not re.search(r"TaskTemplate|EndpointSpec|Labels", message)
    await root.of(grants=grants).ok(CREATE, body)


@pytest.mark.parametrize("kind", ["secret", "config"])
async def test_a_file_of_another_stack_needs_its_grant(root: Client, kind: str) -> None:
    name = f"bank_{'key' if kind == 'secret' else 'conf'}"
    noun = kind.capitalize()
    identity = (await root.ok(f"GET /{kind}s/{name}"))["ID"]
    body = _with(
        **{f"{noun}s": [{f"{noun}ID": identity, f"{noun}Name": name, "File": {"Name": "f"}}]}
    )
    assert f"the {kind} {name} needs the grant {kind}={name}" in await root.of().refused(
        CREATE, body
    )
    await root.of(grants=f"{kind}={name}").ok(CREATE, body)


@pytest.mark.parametrize(
    ("said", "body"),
    [
        ("ContainerSpec.Privileged, which swarmd does not know", _with(Privileged=True)),
        ("built for another stack", _with(Image=f"swarmd.invalid/bank/web:amd64-{'0' * 64}")),
        ("two registries", _with(Image=f"docker.io/swarmd.invalid/bank/web:amd64-{'0' * 64}")),
        ("two registries", _with(Image="index.docker.io/r.test/bank/app:1")),
        ("names another stack", _with(Labels={NAMESPACE_LABEL: "bank"})),
        ("template or :ro", _mount(Type="bind", Source="/{{.Node.ID}}")),
        ("no volume, bind mount or tmpfs", _mount(Type="image", Source="web:1")),
        (
            "outside your stacks",
            spec(labels={"swarmd.sticky": "yes", "swarmd.shared-home": "bank_db"}),
        ),
        ("service bank_web is not in it", spec("bank_web")),
        ("service web is not in it", {**spec("web"), "Labels": {}}),
    ],
)
async def test_no_grant_opens_these(root: Client, said: str, body: dict) -> None:
    assert said in await root.of(grants="privileged label=* service=*").refused(CREATE, body)


@pytest.mark.parametrize("name", ["db", "shop_db", "later"])
async def test_a_neighbour_and_a_home_in_the_own_stack_need_no_grant(
    root: Client, name: str
) -> None:
    body = _on(f"node.hostname NEAR {name}")
    body["Labels"] |= {"swarmd.sticky": "yes", "swarmd.shared-home": "shop_db"}
    body["Labels"]["swarmd.prefer"] = "node.labels.swarmd.home.shop_db.1==yes"
    await root.of().ok(CREATE, body)


@pytest.mark.parametrize("label", ["network-of", "pid-of", "ipc-of", "volumes-from"])
async def test_a_partner_in_the_own_stack_needs_no_grant(root: Client, label: str) -> None:
    await root.of().ok(CREATE, _with(Labels={f"swarmd.{label}": "shop_db"}))


async def test_uploads_have_a_limit_of_their_own(
    root: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(MOST_OBJECTS, Kind.CONFIG, 0)
    monkeypatch.setattr("swarmd.api.access.writes.MAX_UPLOADS", 1)
    create = "POST /configs/create"
    body = {"Data": "aGk=", "Labels": {NAMESPACE_LABEL: "shop"}}
    await root.of().ok(create, body | {"Name": "shop_file.a.0123abcd"})
    assert "over 1" in await root.of().refused(create, body | {"Name": "shop_file.b.0123abcd"})
    assert "over 0" in await root.of().refused(create, body | {"Name": "shop_other"})


async def test_a_replica_of_up_takes_no_name_of_another_stack(root: Client) -> None:
    body = _in("proxy", labels={"swarmd.compose": "yes", "swarmd.start-deadline": "10m"})
    other = _in("proxy", "shop-web-1") | {"Name": "bank_x", "Labels": {NAMESPACE_LABEL: "bank"}}
    await root.ok(CREATE, other)
    assert "alias=shop-web-1" in await root.of(grants="network=proxy").refused(CREATE, body)
    await root.of(grants="network=proxy").ok(CREATE, body | {"Name": "shop_api"})


async def test_an_ordinary_service_needs_no_grant_and_stays_off_the_managers(root: Client) -> None:
    container = {
        "Labels": {"swarmd.ready": "http://:80/up", "swarmd.live": "tcp://:80"},
        "Hostname": "web-{{.Task.Slot}}",
        "CapabilityDrop": ["ALL"],
        "CapabilityAdd": ["NET_BIND_SERVICE"],
        "Privileges": {"NoNewPrivileges": True, "CredentialSpec": None, "SELinuxContext": {}},
        "Mounts": [
            {"Type": "volume", "Source": "{{.Service.Name}}-{{.Task.Slot}}", "Target": "/a"},
            {"Type": "volume", "Source": "shop_data", "Target": "/b"},
            {"Type": "tmpfs", "Target": "/c"},
        ],
    }
    body = _in("shop_net", "web", "shop.example.com", container=container, Mode={"Global": {}})
    body["EndpointSpec"] = {"Ports": [{"TargetPort": 80}]}
    made = await root.of().ok(CREATE, body)
    assert "gets the constraint node.role!=manager" in made["Warnings"][-1]
    await root.api.cluster.settle()
    assert [task.node_id for task in root.api.cluster.view().tasks_of(made["ID"]).values()] == [
        "n2"
    ]


async def test_a_path_that_may_only_be_read_comes_without_the_mounts_below_it(root: Client) -> None:
    await root.of(grants="bind=/:ro").ok(CREATE, _mount(Type="bind", Source="/", ReadOnly=True))
    stored = (await root.ok("GET /services/shop_web"))["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert stored["Mounts"][0]["BindOptions"] == {"NonRecursive": True}


async def test_an_administrator_is_warned_who_drops_the_constraint(root: Client) -> None:
    token = {"Name": "ci", "Digest": "0" * 64, "Lifetime": 10**12, "Role": "deploy"}
    await root.ok("POST /swarmd/tokens/create", token)
    await root.of().ok(CREATE, spec())
    (warning,) = (await root.ok(UPDATE, spec(), version=root.version))["Warnings"]
    assert "so ci can no longer deploy its stack" in warning
    assert "shop_web: the placement" in await root.of().refused(CREATE, spec("shop_x"))


async def test_a_rollback_to_before_the_quota_gets_its_default_limits(root: Client) -> None:
    ci = root.of()
    await ci.ok(CREATE, spec())
    root.api.cluster.now += 60 * 10**9
    await root.ok("POST /swarmd/stacks/shop/quota", {"NanoCPUs": 10**10, "DefaultNanoCPUs": 10**8})
    await ci.ok(UPDATE, _with(Image="web:2"), version=ci.version)
    await ci.ok("POST /swarmd/stacks/shop/rollback")
    template = (await ci.ok("GET /services/shop_web"))["Spec"]["TaskTemplate"]
    assert template["ContainerSpec"]["Image"] == "web:1"
    assert template["Resources"]["Limits"] == {"NanoCPUs": 10**8}


async def test_a_removed_secret_of_an_earlier_spec_does_not_close_the_stack(root: Client) -> None:
    ci = root.of()
    identity = (await root.ok("GET /secrets/shop_key"))["ID"]
    secret = {"SecretID": identity, "SecretName": "shop_key", "File": {"Name": "key"}}
    await ci.ok(CREATE, _with(Secrets=[secret]))
    await root.api.cluster.settle()
    await ci.ok(UPDATE, spec(), version=ci.version)
    await root.api.cluster.settle()
    root.api.cluster.now += 60 * SECOND  # The update has completed after its monitor period.
    await root.api.cluster.settle()
    await ci.ok("DELETE /secrets/shop_key")
    await ci.ok(UPDATE, _with(Image="web:2"), version=ci.version)


async def test_removing_its_own_secret_gives_a_route_no_other_of_that_name(root: Client) -> None:
    ci = root.of()
    remove = "DELETE /secrets/shop_bank_key"
    await ci.ok("POST /secrets/create", owned("shop_x", Data="eA==") | {"Name": "shop_bank_key"})
    await ci.ok(CREATE, spec(labels={"swarmd.route-certificate": "bank_key,key"}))
    assert "needs the grant secret=bank_key" in await ci.refused(remove)
    assert "needs the grant secret=key" in await ci.refused("DELETE /secrets/shop_key")
    await ci.ok(UPDATE, spec(), version=ci.version)
    await ci.ok("DELETE /secrets/shop_key")
    await ci.refused(remove)  # a failed update would return to the earlier spec
    await ci.ok("DELETE /services/shop_web")
    await ci.ok(remove)


@pytest.mark.parametrize("label", ["swarmd.route-auth", "swarmd.route-certificate"])
async def test_a_secret_of_another_stacks_route_is_not_the_callers_to_change(
    root: Client, label: str
) -> None:
    ci = root.of()
    create = "POST /secrets/create"
    said = "service bank_web is not in it"
    await root.ok(CREATE, spec("bank_web", labels={label: "shop_users"}))
    body = owned("shop_users", Data="eA==")
    assert said in await ci.refused(create, body)
    await root.ok(create, body)
    update = "POST /secrets/shop_users/update"
    new = body | {"Data": "eQ=="}
    assert said in await ci.refused(update, new, version=ci.version)
    assert said in await ci.refused("DELETE /secrets/shop_users")
    await ci.ok(create, owned("shop_other", Data="eA=="))
    await root.ok("DELETE /services/bank_web")
    await ci.ok("DELETE /secrets/shop_users")


@pytest.mark.parametrize(
    "setting", ["backup-secret", "api-certificate", "acme-ca", "acme-binding", "acme-dns-secret"]
)
async def test_a_secret_that_the_swarms_settings_name_is_not_the_callers_to_change(
    root: Client, setting: str
) -> None:
    ci = root.of()
    create = "POST /secrets/create"
    said = "which the swarm's settings name"
    cluster = root.api.cluster.view().cluster
    named = replace(cluster.spec, labels={f"swarmd.{setting}": "shop_swarm"})
    await root.api.cluster.commit(PutCluster(record=replace(cluster, spec=named)))
    body = owned("shop_swarm", Data="eA==")
    assert said in await ci.refused(create, body)
    await root.ok(create, body)
    new = body | {"Data": "eQ=="}
    assert said in await ci.refused("POST /secrets/shop_swarm/update", new, version=ci.version)
    assert said in await ci.refused("DELETE /secrets/shop_swarm")


async def test_a_swarm_without_workers_says_so_at_once(root: Client) -> None:
    await root.api.cluster.commit(Delete(kind=Kind.NODE, id="n2"))
    assert "has no workers) needs the grant managers" in await root.of().refused(CREATE, spec())


async def test_of_two_stacks_with_like_names_each_keeps_its_volumes(root: Client) -> None:
    await root.ok(CREATE, spec("shop_eu_db"))
    assert "volume=shop_eu_x" in await root.of().refused(CREATE, _mount(Source="shop_eu_x"))
    for source in ('shop_{{"eu_x"}}', 'shop_ {{- "eu_x"}}', "shop_EU_x"):
        assert "volume=" in await root.of().refused(CREATE, _mount(Source=source))
    await root.ok("DELETE /services/shop_eu_db")
    await root.ok(CREATE, _mount(Source="shop_eu_y"))
    mounted = _mount(Source="shop_eu_y")["TaskTemplate"]["ContainerSpec"]
    message = await root.of(stacks="shop_eu").refused(CREATE, spec("shop_eu_a", container=mounted))
    assert "volume=shop_eu_y" in message


@pytest.mark.parametrize("role", ["operate", "deploy"])
async def test_what_root_deployed_can_be_scaled_and_restarted_but_not_changed(
    root: Client, role: str
) -> None:
    await root.ok(CREATE, _in("shop_net", container=BIND))
    stored = (await root.ok("GET /services/shop_web"))["Spec"]
    ci = root.of(role)
    template = stored["TaskTemplate"]
    await ci.ok(UPDATE, {**stored, "Mode": {"Replicated": {"Replicas": 0}}}, version=ci.version)
    restarted = {**template, "ForceUpdate": 1, "Resources": {"Limits": {}}, "Placement": {}}
    await ci.ok(UPDATE, {**stored, "TaskTemplate": restarted}, version=ci.version)
    filled = (await ci.ok("GET /services/shop_web", insertDefaults="1"))[
        "Spec"
    ]  # as docker-py does
    await ci.ok(UPDATE, {**filled, "Mode": {"Replicated": {"Replicas": 2}}}, version=ci.version)
    assert not (await ci.ok("GET /services/shop_web"))["Spec"]["TaskTemplate"]["Placement"]
    for changed in (
        _in("shop_net", container={**BIND, "Image": "evil:1"}),
        _in("shop_net", container=BIND, labels={"swarmd.min-running": "1"}),
    ):
        message = await ci.refused(UPDATE, changed, version=ci.version)
        assert ("bind=/etc" if role == "deploy" else "the role deploy") in message


async def test_operate_changes_only_the_availability_of_a_node(root: Client) -> None:
    operator = root.of("operate", "")
    stored = (await root.ok("GET /nodes/n2"))["Spec"]
    line = "POST /nodes/n2/update"
    for change in ({"Role": "manager"}, {"Labels": {}}):
        await operator.refused(line, {**stored, **change}, version=root.version)
    await operator.ok(line, {**stored, "Availability": "drain"}, version=root.version)


async def test_no_rollback_brings_back_what_was_taken_away(root: Client) -> None:
    await root.ok(CREATE, _with(**BIND))
    await root.api.cluster.settle()
    root.api.cluster.now += 60 * 10**9
    await root.ok(UPDATE, spec(), version=root.version)
    ci = root.of(grants="managers")
    assert "bind=/etc" in await ci.refused(CREATE, spec("shop_x")), "a failure would bring it back"
    assert "bind=/etc" in await ci.refused(UPDATE, spec(), version=ci.version, rollback="previous")
    for method in ("GET", "POST"):
        assert "bind=/etc" in await ci.refused(f"{method} /swarmd/stacks/shop/rollback")
    await root.of("operate", "").ok(UPDATE, spec(), version=ci.version, rollback="previous")


async def test_a_saved_plan_is_checked_for_its_author_and_for_who_applies_it(root: Client) -> None:
    def plan(body: dict) -> dict:
        return {
            "Seed": "s",
            "Requests": [{"Method": "POST", "Path": "/services/create", "Body": body}],
        }

    ci = root.of()
    save = "POST /swarmd/stacks/shop/plan"
    apply = "POST /swarmd/stacks/shop/apply"
    assert "bind=/etc" in await ci.refused(save, plan(_with(**BIND)))
    (answer,) = (await ci.ok("POST /swarmd/plan", plan(_with(**BIND))))["Answers"]
    assert answer["Status"] == 403
    assert "bind=/etc" in await ci.refused(
        apply, plan=(await root.ok(save, plan(_with(**BIND))))["ID"]
    )
    await root.ok(apply, plan=(await ci.ok(save, plan(spec())))["ID"])
    placement = (await ci.ok("GET /services/shop_web"))["Spec"]["TaskTemplate"]["Placement"]
    assert placement == {"Constraints": ["node.role!=manager"]}


async def test_nothing_runs_in_a_task_that_the_caller_could_not_have_deployed(root: Client) -> None:
    config = {"ConfigID": (await root.ok("GET /configs/shop_conf"))["ID"], "File": {"Name": "/run"}}
    container = {**BIND, "Configs": [{**config, "ConfigName": "shop_conf"}]}
    await root.ok(CREATE, spec(container=container, labels={"swarmd.sticky": "yes"}))
    await root.ok(CREATE, spec("shop_job", container=BIND, Mode={"ReplicatedJob": {}}))
    await root.api.cluster.settle()
    ci = root.of(grants="managers")
    dump = {"swarmd.sticky": "yes", "swarmd.backup-command": "sh"}
    partner = spec("shop_x", container={"Labels": {"swarmd.volumes-from": "shop_web"}})
    for line, body in (
        ("POST /swarmd/services/shop_job/run", {"Args": ["sh"]}),
        ("POST /configs/shop_conf/update", owned("shop_conf", Data="c2g=")),
        (UPDATE, spec(labels=dump)),  # until the update has replaced it, the task has the mount
        (CREATE, partner),
        ("DELETE /services/shop_web", None),  # an atomic deployment would bring it back
    ):
        assert "bind=/etc" in await ci.refused(line, body, version=ci.version), line
    await ci.ok("POST /swarmd/services/shop_job/run")


async def test_only_its_own_stack_sees_and_accepts_a_loss(root: Client) -> None:
    loss = Loss(
        service="shop_db", slot=2, hostname="h", lost_at=1, node_id="gone", awaits_restore=True
    )
    await root.api.cluster.commit(PutLoss(record=loss))
    line = "DELETE /swarmd/losses/shop_db.2"
    bank = root.of(stacks="bank")
    assert (await bank.ok("GET /swarmd/operations"))["Losses"] == []
    assert (await bank.ask(line)).status == 404
    assert len((await root.of().ok("GET /swarmd/operations"))["Losses"]) == 1
    await root.of().ok(line)
    assert not root.api.cluster.view().losses()[loss.id].awaits_restore


async def test_data_is_moved_only_for_the_callers_stack_and_not_to_a_manager(root: Client) -> None:
    stored = (await root.ok("GET /services/shop_db"))["Spec"]
    stored["TaskTemplate"]["Placement"] = {}
    await root.ok("POST /services/shop_db/update", stored, version=root.version)
    await root.api.cluster.settle()
    line = "POST /swarmd/operations"
    move = {"Action": "move", "Node": "n1"}
    for slot in ("bank_db.1", "bank_data"):
        assert (await root.of().ask(line, {**move, "Slot": slot})).status == 404
    assert "grant managers" in await root.of().refused(line, {**move, "Slot": "shop_db.1"})
    made = await root.of(grants="managers").ok(line, {**move, "Slot": "shop_db.1"})
    assert (
        await root.of(stacks="bank").ask(f"DELETE /swarmd/operations/{made['ID']}")
    ).status == 404
    await root.of(grants="managers").ok(f"DELETE /swarmd/operations/{made['ID']}")


@pytest.mark.parametrize(
    ("line", "body", "said"),
    [
        (
            "networks",
            owned("shop_n", IPAM={"Config": [{"Subnet": "192.168.7.0/24"}]}),
            "IPAM options needs",
        ),
        ("networks", owned("shop_n", Options={"x": "y"}), "grant network-options"),
        ("networks", owned("bank_n"), "network bank_n is not in it"),
        ("secrets", {**owned("shop_k", Data="eA=="), "Name": "bank_k"}, "grant secret=bank_k"),
        ("configs", {"Name": "shop_c", "Data": "eA=="}, "config shop_c is not in it"),
    ],
)
async def test_other_objects_are_checked_too(
    root: Client, line: str, body: dict, said: str
) -> None:
    assert said in await root.of().refused(f"POST /{line}/create", body)
    await root.of().ok(f"POST /{line}/create", owned("shop_fine", Data="eA=="))


async def test_no_backup_command_runs_at_a_home_that_has_become_a_manager(root: Client) -> None:
    node = (await root.ok("GET /nodes/n2"))["Spec"]
    await root.api.cluster.commit(PutNode(record=worker("n3")))
    await root.ok("POST /nodes/n2/update", {**node, "Role": "manager"}, version=root.version)
    stored = (await root.ok("GET /services/shop_db"))["Spec"]
    stored["Labels"]["swarmd.backup"] = "@daily"
    message = await root.of().refused("POST /services/shop_db/update", stored, version=root.version)
    assert "node host-n2 needs the grant managers" in message


async def test_a_stored_login_pulls_no_other_repository(root: Client) -> None:
    await root.api.create(_with(Image="r.example:5000/shop:1"), {"x-registry-auth": "e30="})
    ci = root.of(grants="managers")
    await ci.ok(UPDATE, _with(Image=f"r.example:5000/shop:2@sha256:{'0' * 64}"), version=ci.version)
    message = await ci.refused(UPDATE, _with(Image="r.example:5000/bank:1"), version=ci.version)
    assert "--with-registry-auth" in message


async def test_one_stack_cannot_take_what_all_share(root: Client, monkeypatch) -> None:
    ports = {"Ports": [{"TargetPort": number} for number in range(1, 102)]}
    assert "over 100" in await root.of().refused(CREATE, spec(EndpointSpec=ports))
    monkeypatch.setitem(MOST_OBJECTS, Kind.NETWORK, 1)
    assert "over 1 networks" in await root.of().refused("POST /networks/create", owned("shop_n"))
    await root.ok("POST /configs/create", owned("shop_big", Data="eHh4" * 300_000))
    planned = {"Requests": [{"Method": "GET", "Path": "/configs/shop_big"}] * 1000}
    assert "plan less at once" in (await root.of().ask("POST /swarmd/plan", planned)).text


async def test_no_object_leaves_or_enters_a_stack_by_its_label(root: Client) -> None:
    ci = root.of()
    moved = {"Name": "shop_key", "Labels": {NAMESPACE_LABEL: "bank"}}
    await ci.refused("POST /secrets/shop_key/update", moved, version=ci.version)
    moved = spec("shop_db", labels={NAMESPACE_LABEL: "bank"})
    await ci.refused("POST /services/shop_db/update", moved, version=ci.version)


def test_a_new_field_of_the_model_is_closed_until_it_is_judged(monkeypatch) -> None:
    for kind, names in KNOWN.items():
        assert set(names.split()) <= {field.name for field in msgspec.structs.fields(kind)}, kind
    monkeypatch.setitem(KNOWN, ContainerSpec, "image")
    assert list(unknown_fields(ContainerSpec(image="a", tty=True, user="x"))) == ["User", "TTY"]
    assert SETTINGS.keys() >= OWN_SETTINGS
