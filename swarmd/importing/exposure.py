"""Translates Kubernetes Services to network aliases and published ports.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.  `pod.main` is the service of the pod's first container.
"""

import re
from collections.abc import Sequence

from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod, Pods, identity, namespace
from swarmd.importing.stack import Stack, inert, slug
from swarmd.model.settings import EARLY_NAMES, PORT_MAP

#: Labels that Kubernetes adds to each pod of a StatefulSet.
_POD_NAME = "statefulset.kubernetes.io/pod-name"
_POD_INDEX = "apps.kubernetes.io/pod-index"
_SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges"


def expose(stack: Stack, service: Field, pods: Pods) -> None:
    """Give the selected workloads the Service's names, and publish its ports."""
    spec = service["spec"]
    name = service["metadata.name"].required()
    labels = spec["selector"].pairs()
    candidates = pods.candidates(spec["selector"]) if labels else ()
    selected = [pod for pod in candidates if pod.has_labels(labels)]
    reachable = [pod for pod in selected if not pod.main.is_on_host_network]
    if not reachable:
        if not _add_step_if_selects_one_pod(stack, service, pods):
            _leave_out(stack, service, is_on_host=bool(selected))
        return
    for pod in reachable:
        for manifest in (service, pod.owner):
            qualified_name = f"{name}.{namespace(manifest)}"
            pod.main.alias(
                [
                    name,
                    qualified_name,
                    f"{qualified_name}.svc",
                    f"{qualified_name}.svc.cluster.local",
                ]
            )
    if name in pods.names and all(pod.main.name != name for pod in reachable):
        _add_rename_step(stack, name, reachable[0])
    service["metadata.name"].to("network aliases")
    spec["selector"].to(", ".join(f"the service {pod.main.name}" for pod in reachable))
    _translate_ports(stack, service, reachable)
    if is_headless(service):
        for pod in reachable:
            _translate_headless(service, pod)


def _translate_ports(stack: Stack, service: Field, reachable: Sequence[Pod]) -> None:
    spec = service["spec"]
    name = service["metadata.name"].text()
    kind = spec["type"].text()
    is_published = kind in ("NodePort", "LoadBalancer")
    spec["type"].to(f"ports of {reachable[0].main.name}" if is_published else "network aliases")
    for port in spec["ports"].each():
        serving = _map_port_for_pods(reachable, service, port)
        if not (serving and is_published):
            continue
        first_pod, target = serving[0]
        if not _withhold_if_restricted(service, port, first_pod, target):
            _publish(first_pod, target, port, kind)
            _add_step_if_several_backends(
                f"port {port['port'].count()} of {name}", [pod for pod, _ in serving]
            )
    if addresses := spec["externalIPs"].texts():
        stack.steps.append(
            f"Publish the ports of {reachable[0].main.name} for the clients of "
            f"{inert(', '.join(addresses))}: the swarm has no external IPs."
        )


def _add_step_if_several_backends(entrance: str, pods: Sequence[Pod]) -> None:
    """Add a step if external requests went to several workloads: only the first now gets them."""
    first, *others = (pod.main.name for pod in pods)
    if others:
        pods[0].stack.steps.append(
            f"Only {first} gets the requests from outside for {inert(entrance)}, not "
            f"{', '.join(others)}. Make them one service with a canary, or put a proxy before them."
        )


def _withhold_if_restricted(service: Field, port: Field, pod: Pod, target: int) -> bool:
    """Return whether the load balancer admitted only some clients, and if so add a step.

    The caller must not publish such a port, because a published port admits all clients.
    """
    if service["spec.type"].text() != "LoadBalancer":
        return False
    source = service["spec.loadBalancerSourceRanges"]
    ranges = source.texts()
    annotations = service["metadata.annotations"].pairs()
    ranges = ranges or annotations.get(_SOURCE_RANGES, "").replace(",", " ").split()
    is_internal = any(_marks_as_internal(key, value) for key, value in annotations.items())
    if not is_internal and (not ranges or "0.0.0.0/0" in ranges):
        return False
    for part in (source, service["spec.type"]):
        part.left_out("a published port admits all clients, so none is published")
    clients = inert(", ".join(ranges)) or "the internal network"
    pod.stack.steps.append(
        f"Port {port['port'].count()} of {pod.main.name} is not published, because it was only for "
        f"{clients}. Guard it with a firewall before the nodes, and then add "
        f"{port['port'].count()}:{target}/{inert(port['protocol'].text('tcp').lower())} to its ports."
    )
    return True


def _marks_as_internal(key: str, value: str) -> bool:
    """Return whether an annotation asks a cloud provider for an internal load balancer.

    Providers write `…-internal: "true"`, `…-scheme: internal` or `…-type: Internal`.
    """
    if not (re.search("load-?balancer", key) and re.search("internal|scheme|type", key)):
        return False
    setting = key.rpartition("/")[2] if value == "true" else value
    return "internal" in setting.lower()


def separate_namespaces(stack: Stack, pods: Sequence[Pod]) -> None:
    """Remove each short alias that would resolve to pods of several namespaces.

    A stack has only one network, so namespaces no longer keep equal names apart.
    """
    pods_by_alias: dict[str, list[Pod]] = {}
    for pod in pods:
        for name in dict.fromkeys(alias.partition(".")[0] for alias in _get_aliases(pod)):
            pods_by_alias.setdefault(name, []).append(pod)
    namespaces_by_service = {pod.main.name: pod.namespace for pod in pods}
    for name, targets in pods_by_alias.items():
        namespaces = dict.fromkeys(pod.namespace for pod in targets)
        if len(namespaces) > 1:
            for aliases in map(_get_aliases, targets):
                aliases[:] = [alias for alias in aliases if alias != name]
            full_names = " or ".join(f"{name}.{space}" for space in namespaces)
            stack.steps.append(
                f"Point clients of {inert(name)} at {inert(full_names)}, "
                "or import each namespace into its own stack."
            )
        elif name in namespaces_by_service and namespaces_by_service[name] not in namespaces:
            _add_rename_step(stack, name, targets[0])


def _get_aliases(pod: Pod) -> list[str]:
    aliases: list[str] = pod.main.body.get("networks", {}).get("default", {}).get("aliases", [])
    return aliases


def _add_rename_step(stack: Stack, name: str, intended_pod: Pod) -> None:
    stack.steps.append(
        f"Rename the service {inert(name)}: clients mean {intended_pod.main.name} by that name."
    )


def is_headless(service: Field) -> bool:
    """Whether a Service resolves directly to its pods.

    Expose such Services last, because the others decide whether a pod needs a virtual IP.
    """
    return service["spec.clusterIP"].text() == "None"


def _add_step_if_selects_one_pod(stack: Stack, service: Field, pods: Pods) -> bool:
    """Add a step if the Service selects one pod of a StatefulSet; returns whether it does."""
    labels = service["spec.selector"].pairs()
    name = service["metadata.name"].text()
    # The pod `db-0` is number 0 of the StatefulSet `db`.
    owner, _, ordinal = labels.pop(_POD_NAME, "").rpartition("-")
    ordinal = labels.pop(_POD_INDEX, ordinal)
    if ordinal:
        for pod in pods:
            kind, workload_name = identity(pod.owner)
            is_selected = owner in ("", workload_name) and (
                pod.has_labels(labels) if labels else bool(owner)
            )
            if kind == "StatefulSet" and is_selected:
                service.left_out("it selects one pod, and an alias stands for all tasks")
                task = f"{slug(workload_name)}-{ordinal}"
                stack.steps.append(
                    f"Point clients of {inert(name)} at {inert(task)}, with the port of the container."
                )
                if service["spec.type"].text() in ("NodePort", "LoadBalancer"):
                    stack.steps.append(
                        f"Publish a proxy to {inert(task)} for clients outside the swarm."
                    )
                return True
    return False


def _leave_out(stack: Stack, service: Field, *, is_on_host: bool) -> None:
    name = service["metadata.name"].text()
    if external_name := service["spec.externalName"].text():
        service.left_out("an alias cannot point outside the stack")
        stack.steps.append(f"Point clients of {inert(name)} at {inert(external_name)}.")
    elif is_on_host:
        service.left_out("its pods use the host's network")
        stack.steps.append(f"Point clients of {inert(name)} at the addresses of the nodes.")
    else:
        service.left_out("it selects no imported workload")


def _translate_headless(service: Field, pod: Pod) -> None:
    main = pod.main
    name = service["metadata.name"].text()
    source = service["spec.clusterIP"]
    is_published = any(port["mode"] == "ingress" for port in main.body.get("ports", ()))
    if is_published or PORT_MAP in main.at("deploy").get("labels", ()):
        source.left_out(f"published and mapped ports need a virtual IP: resolve tasks.{name}")
        pod.stack.steps.append(
            f"Point clients that need all addresses of {inert(name)} at tasks.{inert(name)}."
        )
    else:
        source.to("deploy.endpoint_mode")
        main.put("deploy.endpoint_mode", "dnsrr")
    if (not_ready_addresses := service["spec.publishNotReadyAddresses"]).flag():
        main.setting(not_ready_addresses, EARLY_NAMES, "yes")


def _map_port_for_pods(pods: Sequence[Pod], service: Field, port: Field) -> list[tuple[Pod, int]]:
    """Map the port for each pod that has its target. Return those pods with their target ports."""
    reference = port["targetPort"] or port["port"]
    serving = [(pod, target) for pod in pods if (target := pod.port(reference))]
    for pod, target in serving:
        _map_port(pod, service, port, target)
    if not serving:
        port.left_out("no container declares its target port")
    return serving


def _map_port(pod: Pod, service: Field, port: Field, target: int) -> None:
    number = port["port"].count()
    name = service["metadata.name"].text()
    for key in ("port", "targetPort", "protocol", "name"):
        port[key].to(f"port {target} of {pod.main.name}")
    if is_headless(service):  # Kubernetes does not map its ports either
        return
    if not pod.main.map_port(number or target, target, port["protocol"].text("tcp").lower()):
        port["targetPort"].left_out("a port can be mapped only once, and only for TCP and UDP")
        pod.stack.steps.append(
            f"Point clients of {inert(name)}:{number} at port {target} of tasks.{inert(name)}."
        )
    elif number != target:
        port["targetPort"].to(f"the label {PORT_MAP} of {pod.main.name}")


def _publish(pod: Pod, target: int, port: Field, kind: str) -> None:
    source = port["port" if kind == "LoadBalancer" else "nodePort"].to("a published port")
    published = source.count()
    protocol = port["protocol"].text("tcp").lower()
    published_ports = (
        mapping for entry in pod.stack.services.values() for mapping in entry.body.get("ports", ())
    )
    if any(
        (mapping.get("published"), mapping["protocol"]) == (published, protocol)
        for mapping in published_ports
    ):
        source.left_out(f"port {published} is already published: the swarm chooses another")
        pod.stack.steps.append(
            f"Choose a published port for {pod.main.name}: {published} is taken."
        )
        published = 0
    pod.main.publish(target, published, protocol)
