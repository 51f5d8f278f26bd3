"""An Ingress becomes routes, and none of them is more open than it was."""

from typing import Any

import pytest

from swarmd.importing.output import stack_file
from tests.unit.importing.helpers.charts import imported, manifest

USER = "ann:$2y$05$" + "a" * 53
BASIC = {"auth-type": "basic", "auth-secret": "users"}


def workload(name: str) -> list[Any]:
    container = {"name": "c", "image": "x", "ports": [{"name": "own", "containerPort": 8000}]}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
    ports = [{"name": "http", "port": 80, "targetPort": "own"}]
    return [
        manifest("Deployment", name, spec={"template": template}),
        manifest("Service", name, spec={"selector": {"app": name}, "ports": ports}),
    ]


def ingress(
    path: str = "/", kind: str = "Prefix", to: str = "web", notes: Any = None, **spec: object
) -> Any:
    backend = {"service": {"name": to, "port": {"name": "http"}}}
    paths = [{"path": path, "pathType": kind, "backend": backend}]
    made = manifest("Ingress", f"{to}{len(path)}")
    made["spec"] = {"rules": [{"host": "shop.test", "http": {"paths": paths}}], **spec}
    made["metadata"]["annotations"] = {
        key if "/" in key else f"nginx.ingress.kubernetes.io/{key}": value
        for key, value in (notes or {}).items()
    }
    return made


def result(*objects: Any) -> tuple[dict[str, dict[str, str]], Any]:
    services, stack = imported(*workload("web"), *workload("api"), *objects)
    labels = {
        name: {
            label.removeprefix("swarmd."): value
            for label, value in service["deploy"]["labels"].items()
            if label.startswith("swarmd.route")
        }
        for name, service in services.items()
    }
    return labels, stack


@pytest.mark.parametrize(
    ("path", "kind", "rewrite", "route", "strips"),
    [
        ("/", "Prefix", "", "", None),
        ("/api/", "Prefix", "", "/api", None),
        ("/up", "Exact", "", "/up$", None),
        ("/api", "ImplementationSpecific", "", "/api*", None),
        ("/api(/|$)(.*)", "ImplementationSpecific", "/$2", "/api", "yes"),
        ("/(.*)", "ImplementationSpecific", "/$1", "", None),
    ],
)
def test_a_path_leads_to_the_containers_port(
    path: str, kind: str, rewrite: str, route: str, strips: str | None
):
    web = result(ingress(path, kind, notes={"rewrite-target": rewrite}))[0]["web"]
    assert web["route"].replace("$$", "$") == f"shop.test{route}:8000"
    assert (web.get("route-strip-path"), web["route-http"]) == (strips, "serve")


def test_annotations_and_secrets_become_options():
    notes = {
        **BASIC,
        "whitelist-source-range": "10.0.0.0/8",
        "proxy-body-size": "8m",
        "proxy-read-timeout": "300",
        "affinity": "cookie",
        "backend-protocol": "GRPC",
        "enable-cors": "true",
    }
    labels, stack = result(
        ingress(notes=notes, tls=[{"hosts": ["shop.test"], "secretName": "tls"}]),
        manifest("Secret", "users", stringData={"auth": USER}),
        manifest("Secret", "tls", stringData={"tls.key": "KEY", "tls.crt": "CHAIN"}),
    )
    web = labels["web"]
    assert stack.files[f"secret-{web.pop('route-auth')}"] == USER.encode()
    assert stack.files[f"secret-{web.pop('route-certificate')}"] == b"CHAIN\nKEY"
    assert web == {
        "route": "shop.test:8000",
        "route-allow": "10.0.0.0/8",
        "route-max-body": "8m",
        "route-timeout": "300s",
        "route-cookie": "INGRESSCOOKIE",
        "route-protocol": "h2c",
    }
    (lost,) = (
        line
        for line in stack_file(stack).splitlines()
        if "  left out " in line and "ingress" in line
    )
    assert "enable-cors" in lost


@pytest.mark.parametrize(
    "objects",
    [
        [ingress(notes=BASIC)],
        [ingress(notes=BASIC), manifest("Secret", "users", stringData={"auth": "a:$apr1$hidden"})],
        [ingress(notes={"auth-type": "digest"})],
        [ingress(notes={"auth-url": "https://hidden.test"})],
        [ingress(notes={"denylist-source-range": "10.0.0.0/8"})],
        [ingress(notes={"whitelist-source-range": "hidden"})],
        [ingress(notes={"configuration-snippet": "deny all;"})],
        [ingress(notes={"traefik.ingress.kubernetes.io/router.middlewares": "a@file"})],
        [ingress(ingressClassName="nginx-internal")],
        [ingress(), ingress("/admin", notes={"whitelist-source-range": "10.0.0.0/8"})],
        [ingress(), ingress("/admin", to="gone", notes={"auth-url": "x"})],
        [ingress(), ingress("/a.*/b", to="api", notes={"whitelist-source-range": "10.0.0.0/8"})],
        [ingress(), ingress(to="api", notes={"whitelist-source-range": "10.0.0.0/8"})],
    ],
)
def test_a_guard_that_would_get_lost_closes_the_routes(objects: list[Any]):
    labels, stack = result(*objects)
    assert labels["web"]["route-auth"] == "closed-by-import"
    assert "The routes of web are closed, because" in stack_file(stack)
    assert "hidden" not in stack_file(stack)


def test_a_closed_path_keeps_its_route_beside_an_open_one():
    labels, _ = result(ingress(), ingress("/admin", to="api", notes={"auth-url": "x"}))
    assert "route-auth" not in labels["web"]
    assert labels["api"]["route"] == "shop.test/admin:8000"
    assert labels["api"]["route-auth"] == "closed-by-import"


@pytest.mark.parametrize(
    ("lost", "said"),
    [
        (ingress(to="gone"), "no Service in the input"),
        (ingress("/a", notes={"rewrite-target": "/b"}), "can only strip"),
        (ingress(notes={"canary": "true"}), "--canary"),
        (manifest("Ingress", spec={"defaultBackend": {"service": {}}}), "needs a host"),
    ],
)
def test_the_report_says_why_a_path_has_no_route(lost: Any, said: str):
    labels, stack = result(lost)
    assert labels["web"] == {}
    assert said in stack_file(stack)
    assert any("Ingress" in step for step in stack.steps)
