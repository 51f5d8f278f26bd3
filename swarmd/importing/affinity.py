"""Translates a pod's node selectors, affinities and tolerations.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.
"""

import re
import shlex

from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod, Pods
from swarmd.model import settings

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
_CONSTRAINT_KEYS = {
    "kubernetes.io/hostname": "node.hostname",
    "kubernetes.io/os": "node.platform.os",
    "kubernetes.io/arch": "node.platform.arch",
    "topology.kubernetes.io/zone": "node.labels.zone",
}
_MANAGER_LABELS = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")
#: Engines report the kernel's names.
_ARCHITECTURES = {"amd64": "x86_64", "arm64": "aarch64"}
_OPERATORS = {
    "In": "in ({})",
    "NotIn": "!in ({})",
    "Exists": "=~ .*",
    "DoesNotExist": "!~ .*",
    "Gt": "> {}",
    "Lt": "< {}",
}


def translate_placement(pod: Pod, pods: Pods) -> None:
    """Set the placement of the pod's main service; `pods` are those in its namespace."""
    for key, value in pod.spec["nodeSelector"].entries().items():
        form = "== {}" if value.text() else _OPERATORS["Exists"]
        pod.main.constrain(value, _build_comparison(pod, key, form, [value.text()]))
    if name := pod.spec["nodeName"]:
        pod.main.constrain(name, f"node.hostname == {name.text()}")
    _translate_node_affinity(pod, pod.spec["affinity.nodeAffinity"])
    _translate_tolerations(pod)
    if pod.mode == "global":
        return
    for kind, operator in (("podAffinity", "CLUSTER"), ("podAntiAffinity", "UNIQUE")):
        pod.spec[f"affinity.{kind}.{_PREFERRED}"].left_out("tasks spread over nodes by default")
        for term in pod.spec[f"affinity.{kind}.{_REQUIRED}"].each():
            selected_services = [other.main for other in selected(term["labelSelector"], pods)]
            if selected_services == [pod.main]:
                topology_key = _translate_label(pod, term["topologyKey"].required())
                pod.main.constrain(term, f"{topology_key} {operator}")
            else:
                term.left_out("it selects other pods: add NEAR or APART with their full names")
    for rule in pod.spec["topologySpreadConstraints"].each():
        _translate_spread(pod, rule)


def _translate_label(pod: Pod, label: str, value: str = "VALUE") -> str:
    """Return the constraint key for a node label.

    Unless `value` is empty, also add a step that gives nodes the label.
    """
    key = _CONSTRAINT_KEYS.get(
        label.removeprefix("beta."), "node.labels." + re.sub(r"[^\w.-]", ".", label)
    )
    if value and key.startswith("node.labels."):
        name = key.removeprefix("node.labels.")
        pod.stack.steps.append(f"swarmd node update --label-add {name}={shlex.quote(value)} NODE")
    return key


def _build_comparison(pod: Pod, label: str, form: str, values: list[str]) -> str:
    """Return a constraint on a node label.  `form` is its operator, with `{}` for the values."""
    is_negated = form.startswith("!")
    if label in _MANAGER_LABELS:
        return f"node.role IS {'worker' if is_negated else 'manager'}"
    if is_negated:
        value_for_step = ""  # no node needs the label
    elif len(values) == 1 and form.startswith(("==", "in")):
        value_for_step = values[0]
    else:
        value_for_step = "VALUE"
    key = _translate_label(pod, label, value_for_step)
    if key == "node.platform.arch":
        values = [_ARCHITECTURES.get(value, value) for value in values]
    return f"{key} {form.format(', '.join(values))}"


def _translate_term(pod: Pod, term: Field) -> list[str]:
    comparisons = []
    for expression in (*term["matchExpressions"].each(), *term["matchFields"].each()):
        if (form := _OPERATORS.get(expression["operator"].text())) is None:
            raise expression["operator"].error(f"must be one of {', '.join(_OPERATORS)}")
        label = expression["key"].required().replace("metadata.name", "kubernetes.io/hostname")
        comparisons.append(_build_comparison(pod, label, form, expression["values"].texts()))
    return comparisons


def _translate_node_affinity(pod: Pod, affinity: Field) -> None:
    source = affinity[f"{_REQUIRED}.nodeSelectorTerms"]
    terms = [_translate_term(pod, term) for term in source.each()]
    if len(terms) == 1:
        pod.main.constrain(source, *terms[0])
    elif terms and all(len(term) == 1 for term in terms):
        pod.main.constrain(source, " || ".join(term[0] for term in terms))
    else:
        source.left_out("each alternative of a constraint can have only one condition")
    preferences = []
    for preference in affinity[_PREFERRED].each():
        if len(conditions := _translate_term(pod, preference["preference"])) == 1:
            preferences.append(f"{preference['weight'].count(1)}: {conditions[0]}")
            pod.main.setting(preference, settings.PREFER, "; ".join(preferences))
        else:
            preference.left_out("a preference can have only one condition")


def _translate_tolerations(pod: Pod) -> None:
    taints = []
    for toleration in pod.spec["tolerations"].each():
        key = toleration["key"].text() or "*"
        if "kubernetes.io/" in key:
            toleration.left_out("a swarm has no built-in taints")
        else:
            for part in ("operator", "effect"):
                toleration[part].to("a toleration")
            taints.append(key.replace("/", "."))
            pod.main.setting(
                toleration, settings.TOLERATE, "*" if "*" in taints else ",".join(taints)
            )


def selected(selector: Field, pods: Pods) -> list[Pod]:
    """Return the pods that a label selector matches."""
    return [pod for pod in pods.candidates(selector["matchLabels"]) if _selects(selector, pod)]


def _selects(selector: Field, pod: Pod) -> bool:
    """Whether a label selector matches the pod."""
    labels = pod.template["metadata.labels"].pairs()
    for expression in selector["matchExpressions"].each():
        value = labels.get(expression["key"].text())
        operator = expression["operator"].text()
        if operator.endswith("In"):  # In or NotIn
            is_present = value in expression["values"].texts()
        else:  # Exists or DoesNotExist
            is_present = value is not None
        must_be_present = "Not" not in operator
        if is_present != must_be_present:
            return False
    return bool(selector) and selector["matchLabels"].pairs().items() <= labels.items()


def _translate_spread(pod: Pod, rule: Field) -> None:
    if not _selects(rule["labelSelector"], pod):
        rule.left_out("it selects other pods")
        return
    key = _translate_label(pod, rule["topologyKey"].required())
    rule["labelSelector"].to("the tasks of this service")
    rule["maxSkew"].to("the most even spread")
    if rule["whenUnsatisfiable"].to("deploy.placement").text() != "ScheduleAnyway":
        domains = rule["minDomains"].to("the count of GROUP_BY").count()
        pod.main.constrain(rule["topologyKey"], f"{key} GROUP_BY {domains or ''}".rstrip())
    elif key.startswith("node.labels."):
        pod.main.add("deploy.placement.preferences", {"spread": key})
        rule["topologyKey"].to("deploy.placement.preferences")
    else:
        rule.left_out("tasks spread over nodes by default")
