"""Translates Kubernetes workloads and their autoscalers.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `Neighbours` are the
input's objects in one namespace.  A `Pod` is a workload under translation, and its `main` is the
service that its first container becomes.
"""

import math
import re
from collections.abc import Sequence

from swarmd.errors import InvalidArgumentError
from swarmd.importing.affinity import translate_placement
from swarmd.importing.exposure import expose, is_headless, separate_namespaces
from swarmd.importing.fields import Field, reasons_by_key
from swarmd.importing.ingress import Ingresses
from swarmd.importing.losses import Accounts, add_steps
from swarmd.importing.manifests import (
    Neighbours,
    Pod,
    Pods,
    identity,
    memory,
    namespace,
    pod_count,
    quantity,
)
from swarmd.importing.pods import translate_pod
from swarmd.importing.policies import add_step, translate_budget, translate_priority
from swarmd.importing.stack import Stack, cores, slug
from swarmd.model import settings
from swarmd.model.scheduling.schedule import check_zone, read_schedule

_REASONS = reasons_by_key(
    {
        "status uid resourceVersion generation creationTimestamp managedFields selfLink": (
            "it is state of the old cluster"
        ),
        "annotations": "only Kubernetes and its add-ons read annotations",
        "selector": "a service owns its tasks without a selector",
        "ports containerPort": "services of a stack reach each other on all ports",
        "imagePullPolicy": "nodes pull an image once for each version of a service",
        "imagePullSecrets": "credentials come from `swarmd registry login`",
        "serviceAccount serviceAccountName automountServiceAccountToken": (
            "there is no Kubernetes API"
        ),
        "livenessProbe readinessProbe startupProbe": "a container has only one health check",
        "lifecycle": "there are no hooks: move the commands into the entrypoint",
        "clusterIP clusterIPs loadBalancerIP externalIPs": "the swarm chooses addresses",
        "volumes volumeClaimTemplates": "no imported container mounts it",
        "data stringData binaryData": "no imported container uses it",
    }
)
_UNUSED_REASONS = {
    **dict.fromkeys(("ConfigMap", "Secret", "PersistentVolumeClaim"), _REASONS["data"]),
    "PersistentVolume": "no imported claim is bound to it",
    "Ingress": "it has no rule with a path",
    "PriorityClass": "no imported workload uses it",
    "Namespace": "the stack takes its place",
}


def translate(stack: Stack, manifests: Sequence[Field]) -> None:
    """Add the objects to the stack.  Raises InvalidArgumentError."""
    objects = [
        Field(manifest.value, f"{manifest.origin}: {' '.join(identity(manifest))}")
        for manifest in manifests
    ]
    stack.objects += [(manifest, _REASONS) for manifest in objects]
    classes = [manifest for manifest in objects if manifest["kind"].text() == "PriorityClass"]
    pods: list[Pod] = []
    ingresses = Ingresses(stack)
    accounts = Accounts(objects)
    volumes = [manifest for manifest in objects if manifest["kind"].text() == "PersistentVolume"]
    for members in _group_by_namespace(objects):
        neighbours = Neighbours(members, volumes)
        pods += _translate_namespace(stack, members, neighbours, classes, ingresses)
    for pod in pods:
        add_steps(pod, accounts)
    ingresses.finish()
    separate_namespaces(stack, pods)
    for manifest in objects:
        if not manifest.is_marked:
            manifest.left_out(
                _UNUSED_REASONS.get(manifest["kind"].text(), "a stack has no object of this kind")
            )
            add_step(stack, manifest)
        for key in ("apiVersion", "kind", "metadata.name", "metadata.namespace"):
            if not manifest[key].is_marked:
                manifest[key].to("a part of the stack")


def _group_by_namespace(objects: Sequence[Field]) -> list[Sequence[Field]]:
    """Group the objects by their namespace.

    Charts often name their namespace on only some objects. If only one namespace is named, and no
    two objects clash, all objects therefore belong to it.
    """
    named_namespaces = {manifest["metadata.namespace"].text() for manifest in objects} - {""}
    if len(named_namespaces) == 1 and len(set(map(identity, objects))) == len(objects):
        return [objects]
    by_namespace: dict[str, list[Field]] = {}
    for manifest in objects:
        by_namespace.setdefault(namespace(manifest), []).append(manifest)
    return list(by_namespace.values())


def _translate_namespace(
    stack: Stack,
    objects: Sequence[Field],
    neighbours: Neighbours,
    classes: Sequence[Field],
    ingresses: Ingresses,
) -> list[Pod]:
    pods = Pods(
        [pod for manifest in objects if (pod := _translate_workload(stack, neighbours, manifest))]
    )
    for pod in pods:
        translate_placement(pod, pods)
        translate_priority(pod, classes)
        translate_pod(pod)
    services = [manifest for manifest in objects if manifest["kind"].text() == "Service"]
    for manifest in sorted(services, key=is_headless):
        expose(stack, manifest, pods)
    for manifest in objects:
        kind = manifest["kind"].text()
        if kind == "PodDisruptionBudget":
            translate_budget(manifest, pods)
        elif kind == "Ingress":
            ingresses.add(manifest, neighbours, pods)
        elif kind == "HorizontalPodAutoscaler" and not _translate_autoscaler(manifest, pods):
            add_step(stack, manifest)
    return list(pods)


def _reason_to_skip(manifest: Field, neighbours: Neighbours) -> str:
    """Return why a deployment must not run this workload, or an empty string if it may."""
    owners = {
        (reference["kind"].text(), reference["name"].text())
        for reference in manifest["metadata.ownerReferences"].each()
    }
    # The output of `kubectl get deployments,pods` lacks the ReplicaSets that own the pods.  So the
    # Deployment's name is derived from the ReplicaSet's, which is `DEPLOYMENT-HASH`.
    owners |= {
        ("Deployment", name.rpartition("-")[0]) for kind, name in owners if kind == "ReplicaSet"
    }
    if any(owner in neighbours.named for owner in owners):
        return "its owner is imported"
    hook = manifest["metadata.annotations"].entries().get("helm.sh/hook")
    if hook and not re.search("install|upgrade", hook.text()):
        return "Helm runs this hook only for a test, a rollback or a removal"
    if manifest["status.completionTime"] or manifest["status.phase"].text() == "Succeeded":
        return "it has completed: remove its status to run it again"
    return ""


def _translate_workload(stack: Stack, neighbours: Neighbours, manifest: Field) -> Pod | None:
    kind, name = identity(manifest)
    if kind not in _WORKLOADS:
        return None
    if why := _reason_to_skip(manifest, neighbours):
        manifest.left_out(why)
        return None
    path, translate_kind = _WORKLOADS[kind]
    main = stack.service(manifest["metadata.name"], name or manifest["metadata.name"].required())
    main.copy(manifest, {"metadata.labels": ("deploy.labels", Field.pairs)})
    pod = Pod(stack, neighbours, manifest, manifest[path] if path else manifest, main)
    translate_kind(pod, manifest["spec"])
    return pod


def _translate_replicated(pod: Pod, spec: Field) -> None:
    pod.main.put("deploy.replicas", spec["replicas"].kept("deploy.replicas").count(1))
    pod.main.copy(spec, {"minReadySeconds": ("deploy.update_config.delay", Field.seconds)})


def _translate_deployment(pod: Pod, spec: Field) -> None:
    _translate_replicated(pod, spec)
    if deadline := spec["progressDeadlineSeconds"]:
        pod.main.setting(deadline, settings.PROGRESS_DEADLINE, deadline.seconds())
    config = pod.main.at("deploy.update_config")
    replicas = spec["replicas"].count(1)
    strategy = spec["strategy.type"]
    strategy.to("deploy.update_config")
    if strategy.text() == "Recreate":
        config.update(order="stop-first", parallelism=0)
        return
    max_surge, max_unavailable = (
        pod_count(spec[f"strategy.rollingUpdate.{key}"].to("deploy.update_config"), replicas)
        for key in ("maxSurge", "maxUnavailable")
    )
    surge = math.ceil(max_surge)
    unavailable = math.floor(max_unavailable)
    config.update(
        order="start-first" if surge else "stop-first", parallelism=surge or unavailable or 1
    )


def _translate_stateful_set(pod: Pod, spec: Field) -> None:
    _translate_replicated(pod, spec)
    _mark_update_strategy(spec)
    pod.main.put("hostname", slug(identity(pod.owner).name) + "-{{ordinal .Task.Slot}}")
    policy = spec["podManagementPolicy"]
    pod.main.setting(policy, settings.ORDERED, "no" if policy.text() == "Parallel" else "yes")
    if (name := spec["serviceName"]).text():
        name.to(f"task names such as {identity(pod.owner).name}-0.{name.text()}")
        pod.main.alias([name.text()])


def _translate_daemon_set(pod: Pod, spec: Field) -> None:
    pod.main.put("deploy.mode", "global")
    _mark_update_strategy(spec)


def _mark_update_strategy(spec: Field) -> None:
    if spec["updateStrategy.type"].text() == "RollingUpdate":
        spec["updateStrategy.type"].to("the default: one task at a time")


def _translate_job(pod: Pod, spec: Field) -> None:
    total = (spec["completions"] or spec["parallelism"]).count(1)
    pod.main.at("deploy").update(mode="replicated-job", replicas=total)
    spec["completions"].to("deploy.replicas; all run at the same time")
    spec["parallelism"].to("deploy.replicas")
    if spec["parallelism"].count(1) < total:
        spec["parallelism"].left_out("a stack file cannot set it: use `--max-concurrent`")
        at_once = spec["parallelism"].count(1)
        pod.stack.steps.append(
            f"Check that {pod.main.name} may run {total} tasks at once, not {at_once}."
        )
    if spec["completionMode"].text() == "Indexed":
        spec["completionMode"].to("the variable JOB_COMPLETION_INDEX")
        pod.main.put("environment.JOB_COMPLETION_INDEX", "{{.Task.Slot}}")
    _translate_suspend(pod, spec)
    _translate_time_limit(pod, spec)
    retries = spec["backoffLimit"].to("deploy.restart_policy, for each slot").count(6)
    policy = {"condition": "on-failure", "max_attempts": retries}
    pod.main.put("deploy.restart_policy", policy if retries else {"condition": "none"})


def _translate_time_limit(pod: Pod, spec: Field) -> None:
    if (limit := spec["activeDeadlineSeconds"]).count():
        pod.main.setting(limit, settings.TIME_LIMIT, limit.seconds())


def _translate_cron_job(pod: Pod, spec: Field) -> None:
    _translate_job(pod, spec["jobTemplate.spec"])
    schedule, zone = _convert_schedule(spec["schedule"].required())
    zone = spec["timeZone"].text() or zone
    try:
        read_schedule(schedule, zone)
        check_zone(zone)
    except InvalidArgumentError as error:
        raise spec["schedule"].error(f"cannot be used: {error}") from error
    pod.main.setting(spec["schedule"], settings.SCHEDULE, schedule)
    if zone:
        pod.main.setting(spec["timeZone"], settings.TIME_ZONE, zone)
    if (policy := spec["concurrencyPolicy"]).text() in ("Forbid", "Replace"):
        pod.main.setting(policy, settings.CONCURRENCY, policy.text().lower())
    else:
        pod.main.setting(policy, settings.CONCURRENCY, "allow")  # the default in Kubernetes
    deadline = spec["startingDeadlineSeconds"].left_out("a run starts at most five minutes late")
    if not deadline:
        pod.main.at("deploy.labels")[settings.CATCH_UP] = "yes"
    _translate_suspend(pod, spec)


def _convert_schedule(text: str) -> tuple[str, str]:
    """Convert a Kubernetes schedule to Debian's cron syntax. Return it with its `CRON_TZ`."""
    fields = text.replace("?", "*").split()
    zone = ""
    if fields and fields[0].startswith(("TZ=", "CRON_TZ=")):
        zone = fields.pop(0).partition("=")[2]
    match fields:
        case [minute, hour, day, month, weekday]:
            # In Kubernetes the week ends with 6, so `1/2` does not reach Sunday.
            weekday = re.sub(r"(^|,)(\w+)/", r"\1\2-6/", weekday)
            # If both day fields are restricted, Kubernetes needs only one of them to match.
            # Debian's cron needs both if one begins with a star, so the star becomes a range.
            if not {day, weekday} & {"*", "*/1"}:
                day = day.replace("*/", "1-31/")
                weekday = weekday.replace("*/", "0-6/")
            fields = [minute, hour, day, month, weekday]
    return " ".join(fields), zone


def _translate_suspend(pod: Pod, spec: Field) -> None:
    spec["suspend"].to("deploy.replicas, which is 0 for a suspended job")
    if spec["suspend"].flag():
        pod.main.put("deploy.replicas", 0)


def _translate_bare_pod(pod: Pod, spec: Field) -> None:
    conditions = {"Never": "none", "OnFailure": "on-failure"}
    condition = conditions.get(spec["restartPolicy"].text(), "any")
    pod.main.put("deploy.restart_policy.condition", condition)


#: Maps each kind of workload to the path of its pod template and to its translator.
_WORKLOADS = {
    "Deployment": ("spec.template", _translate_deployment),
    "ReplicaSet": ("spec.template", _translate_replicated),
    "ReplicationController": ("spec.template", _translate_replicated),
    "StatefulSet": ("spec.template", _translate_stateful_set),
    "DaemonSet": ("spec.template", _translate_daemon_set),
    "Job": ("spec.template", _translate_job),
    "CronJob": ("spec.jobTemplate.spec.template", _translate_cron_job),
    "Pod": ("", _translate_bare_pod),
}


def _translate_autoscaler(manifest: Field, pods: Pods) -> bool:
    """Translate an autoscaler. Return False if it is left out."""
    spec = manifest["spec"]
    target = spec["scaleTargetRef.kind"].text(), spec["scaleTargetRef.name"].text()
    pod = pods.owned.get(target)
    if pod is None or pod.sidecars:
        manifest.left_out(
            "sidecars would not scale along" if pod else "its target is not in the input"
        )
        return False
    spec["scaleTargetRef.apiVersion"].to("the target")
    minimum = spec["minReplicas"]
    maximum = spec["maxReplicas"]
    if maximum.count() < minimum.count(1):
        raise maximum.error("is less than minReplicas: raise it, or swap the two")
    if minimum.count(1) and not pod.owner["spec.replicas"].count(1):
        manifest.left_out("Kubernetes does not autoscale a workload that is set to 0 replicas")
        return False
    targets = _translate_metrics(pod, spec)
    if not targets:
        manifest.left_out(
            "it needs a CPU or memory target, and resources.requests for a percentage"
        )
        return False
    pod.main.setting(spec["scaleTargetRef"], settings.AUTOSCALE, ",".join(targets))
    pod.main.setting(minimum, settings.MIN, minimum.count(1))
    pod.main.setting(maximum, settings.MAX, maximum.count())
    for key, label in (("Up", settings.SCALE_UP_WINDOW), ("Down", settings.SCALE_DOWN_WINDOW)):
        if window := spec[f"behavior.scale{key}.stabilizationWindowSeconds"]:
            pod.main.setting(window, label, window.seconds())
    return True


def _translate_metrics(pod: Pod, spec: Field) -> list[str]:
    reserved = pod.main.at("deploy").get("resources", {}).get("reservations", {})
    label = f"the label {settings.AUTOSCALE}"
    if not spec["metrics"].each() and "cpus" in reserved:
        return [f"cpu={spec['targetCPUUtilizationPercentage'].to(label).count(80)}%"]
    targets = []
    for metric in spec["metrics"].each():
        metric.to(label)
        resource = metric["resource"] or metric["containerResource"]
        name = resource["name"].text()
        for kind in (metric["type"], resource["target.type"], resource["container"]):
            kind.to(label)
        percent = resource["target.averageUtilization"] or resource["targetAverageUtilization"]
        value = resource["target.averageValue"] or resource["targetAverageValue"]
        if name not in ("cpu", "memory"):
            metric.left_out("there is no metrics API: write a `prometheus=` target")
        elif value:
            amount = cores(quantity(value)) if name == "cpu" else memory(value)
            targets.append(f"{name}={amount}")
        elif name.replace("cpu", "cpus") in reserved:  # Compose's key for CPU is `cpus`
            targets.append(f"{name}={percent.count()}%")
        else:
            metric.left_out("a percentage needs resources.requests")
    return targets
