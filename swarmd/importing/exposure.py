"""Translates Kubernetes Services to network aliases and published ports."""

from collections.abc import Sequence

from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod, namespace


def expose(service: Field, pods: Sequence[Pod]) -> None:
    """Give the selected workloads the Service's names, and publish its ports."""
    spec, name = service["spec"], service["metadata.name"].required()
    selected = [pod for pod in pods if pod.has_labels(spec["selector"].pairs())]
    reachable = [pod for pod in selected if not pod.main.is_on_host_network]
    if not reachable:
        why = "its pods use the host's network" if selected else "it selects no imported workload"
        service.left_out(why)
        return
    full = f"{name}.{namespace(service)}"
    for pod in reachable:
        pod.main.alias([name, full, f"{full}.svc", f"{full}.svc.cluster.local"])
    service["metadata.name"].to("network aliases")
    spec["selector"].to(", ".join(f"the service {pod.main.name}" for pod in reachable))
    kind = spec["type"].text()
    is_published = kind in ("NodePort", "LoadBalancer")
    spec["type"].to(f"ports of {reachable[0].main.name}" if is_published else "network aliases")
    for port in spec["ports"].each():
        _port(reachable[0], port, kind if is_published else "")
    if spec["clusterIP"].text() == "None":
        _headless(spec["clusterIP"], reachable)


def _headless(source: Field, pods: Sequence[Pod]) -> None:
    source.to("deploy.endpoint_mode")
    for pod in pods:
        if any(
            one["kind"].text() == "Service"
            and one["spec.type"].text() in ("NodePort", "LoadBalancer")
            and pod.has_labels(one["spec.selector"].pairs())
            for one in pod.neighbours
        ):
            source.left_out(f"published ports need a virtual IP: resolve tasks.{pod.main.name}")
        else:
            pod.main.put("deploy.endpoint_mode", "dnsrr")


def _port(pod: Pod, port: Field, kind: str) -> None:
    number, target = port["port"].count(), pod.port(port["targetPort"] or port["port"])
    if not target:
        port.left_out("no container declares its target port")
        return
    for key in ("port", "targetPort", "protocol", "name"):
        port[key].to(f"port {target} of {pod.main.name}")
    if number != target:
        port["port"].left_out(f"ports are not remapped between services: connect to {target}")
        pod.stack.steps.append(f"Point clients of {pod.main.name} in the stack at port {target}.")
    if not kind:
        return
    source = port["port" if kind == "LoadBalancer" else "nodePort"].to("a published port")
    published, protocol = source.count(), port["protocol"].text("tcp").lower()
    others = (one for entry in pod.stack.services.values() for one in entry.body.get("ports", ()))
    if any((one.get("published"), one["protocol"]) == (published, protocol) for one in others):
        source.left_out(f"port {published} is already published: the swarm chooses another")
        published = 0
    pod.main.publish(target, published, protocol)
