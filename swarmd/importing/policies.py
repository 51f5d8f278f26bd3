"""Translates the Kubernetes objects that apply to other workloads, or says what replaces them.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.
"""

from collections.abc import Sequence

from swarmd.importing.affinity import selected
from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod, Pods, identity, pod_count
from swarmd.importing.stack import Stack, inert
from swarmd.model import settings

_MAX_PRIORITY = 999_999_999
_BUILT_IN_PRIORITIES = {
    "system-node-critical": _MAX_PRIORITY,
    "system-cluster-critical": _MAX_PRIORITY - 1,
}
_PROXY_STEP = "Replace the {} {}: give its backends the label swarmd.route."
#: The step for each kind of object without which the stack behaves differently.
_STEPS = {
    **dict.fromkeys(("Ingress", "HTTPRoute", "GRPCRoute", "IngressRoute", "Route"), _PROXY_STEP),
    "NetworkPolicy": "Replace the {} {} with separate networks: all services reach each other.",
    "PersistentVolume": "Copy the data of the {} {} to where it is needed: no volume leads to it.",
    "HorizontalPodAutoscaler": "Set replicas or autoscaling by hand: the {} {} is left out.",
}


def translate_priority(pod: Pod, objects: Sequence[Field]) -> None:
    """Set the pod's priority.

    `objects` come from all namespaces, because a PriorityClass belongs to none.
    """
    name = pod.spec["priorityClassName"]
    source = pod.spec["priority"]
    for manifest in objects:
        kind, class_name = identity(manifest)
        if kind != "PriorityClass":
            continue
        applies = class_name == name.text() if name.text() else manifest["globalDefault"].flag()
        if applies:
            manifest["globalDefault"].to("the priority of pods without a class")
            source = manifest["value"]
    if name.text() in _BUILT_IN_PRIORITIES:
        value = _BUILT_IN_PRIORITIES[name.text()]
    elif isinstance(source.value, int) and source.value < 0:
        for field in (name, source, pod.spec["priority"]):
            field.left_out("0 is the lowest priority: raise that of the other services")
        return
    elif name.text() and not source:
        pod.ask_for("PriorityClass", name.text(), name)
        return
    else:
        value = min(source.count(), _MAX_PRIORITY - len(_BUILT_IN_PRIORITIES))
    for field in (name, source, pod.spec["priority"]):
        field.to(f"the label {settings.PRIORITY}" if value else "the default priority")
    if value:
        pod.main.at("deploy.labels")[settings.PRIORITY] = str(value)


def translate_budget(budget: Field, pods: Pods) -> None:
    """Translate a PodDisruptionBudget to the minimum of running tasks."""
    spec = budget["spec"]
    selected_pods = selected(spec["selector"], pods)
    if [pod.mode for pod in selected_pods] != ["replicated"]:
        budget.left_out("it has to select exactly one replicated workload")
        return
    main = selected_pods[0].main
    spec["selector"].to(f"the service {main.name}")
    replicas = main.at("deploy").get("replicas", 1)
    if min_available := spec["minAvailable"]:
        main.setting(min_available, settings.MIN_RUNNING, min_available.text())
    elif max_unavailable := spec["maxUnavailable"]:
        min_running = int(replicas - pod_count(max_unavailable, replicas))
        main.setting(max_unavailable, settings.MIN_RUNNING, max(0, min_running))
    if main.at("deploy").get("update_config", {}).get("parallelism") == 0:
        main.at("deploy.labels").pop(settings.MIN_RUNNING, None)
        budget.left_out("it would also apply to updates, which the strategy Recreate forbids")


def add_step(stack: Stack, left_out: Field) -> None:
    """Tell the user about a left-out object, if its absence matters."""
    kind, name = identity(left_out)
    spec = left_out["spec"].value
    if kind in _STEPS:
        stack.steps.append(_STEPS[kind].format(kind, inert(name)))
    elif isinstance(spec, dict) and spec.keys() & {"template", "replicas", "instances"}:
        stack.steps.append(
            f"Replace the {inert(kind)} {inert(name)}: it needs a Kubernetes controller."
        )
