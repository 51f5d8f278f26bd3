"""Adds a step for each part of a pod that is left out, and without which it behaves differently."""

from collections.abc import Sequence

from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod
from swarmd.importing.stack import inert

#: Where Kubernetes puts the token for its API.
TOKEN_PATH = "/secrets/kubernetes.io/serviceaccount"  # noqa: S105 - a path
#: Maps a flag of the pod spec to what its containers can no longer see without it.
_SWITCHES = {
    "hostPID": "the processes of its node",
    "hostIPC": "the shared memory of its node",
    "shareProcessNamespace": "the processes of the pod's other containers",
}
_HOOKS = {"postStart": "its entrypoint", "preStop": "a handler of its stop signal"}


class Accounts:
    """The service accounts of the input, and which of them have rights."""

    def __init__(self, objects: Sequence[Field]) -> None:
        self._bound: set[tuple[str, str]] = set()
        for manifest in objects:
            is_binding = manifest["kind"].text() in ("RoleBinding", "ClusterRoleBinding")
            if not is_binding:
                continue
            for subject in manifest["subjects"].each():
                if subject["kind"].text() == "ServiceAccount":
                    space = subject["namespace"].text() or manifest["metadata.namespace"].text()
                    self._bound.add((space, subject["name"].text()))

    def uses_api(self, pod: Pod) -> bool:
        """Whether the pod has a service account token that may grant it some rights."""
        spec = pod.spec
        sources = (
            projection
            for volume in spec["volumes"].each()
            for projection in volume["projected.sources"].each()
        )
        # Kubernetes itself adds a token at its usual path to each running pod.
        has_default_token = any(
            mount["mountPath"].text().endswith(TOKEN_PATH)
            for container in spec["containers"].each()
            for mount in container["volumeMounts"].each()
        )
        if not has_default_token and any(source["serviceAccountToken"] for source in sources):
            return True
        name = (spec["serviceAccountName"] or spec["serviceAccount"]).text() or "default"
        account = pod.find("ServiceAccount", name)
        if account and any(map(_is_cloud_role, account["metadata.annotations"].entries())):
            return True
        key = "automountServiceAccountToken"
        automount = spec[key]
        if account and not automount:  # the pod's setting overrides the account's
            automount = account[key]
        if automount and not automount.flag():
            return False
        namespaces = ("", pod.namespace)
        if any((space, name) in self._bound for space in namespaces):
            return True
        # Charts give an account to every workload, and one that is in the input without a binding
        # has no rights.  An account that is not in the input may have some.
        return account is None and name != "default"


def _is_cloud_role(annotation: str) -> bool:
    return annotation.startswith(("eks.amazonaws.com/", "iam.gke.io/", "azure.workload.identity/"))


def add_steps(pod: Pod, accounts: Accounts) -> None:
    """Add the steps for one pod."""
    spec = pod.spec
    name = pod.main.name
    steps = pod.stack.steps
    if accounts.uses_api(pod):
        steps.append(
            f"Check that {name} works without its service account: there is no Kubernetes API."
        )
    for key, what in _SWITCHES.items():
        if spec[key].flag():
            steps.append(f"Check that {name} works without {key}: it does not see {what}.")
    if runtime := spec["runtimeClassName"].text():
        steps.append(
            f"Check that {name} may run without the runtime class {inert(runtime)}: "
            "it gets the default runtime of its node."
        )
    if (host_users := spec["hostUsers"]) and not host_users.flag():
        steps.append(f"Check that {name} may run without a user namespace of its own.")
    for container in (*spec["containers"].each(), *spec["initContainers"].each()):
        title = f"the container {inert(container['name'].text())} of {name}"
        for hook, place in _HOOKS.items():
            if container["lifecycle"][hook]:
                steps.append(f"Move the {hook} hook of {title} into {place}.")
        for device in container["volumeDevices"].each():
            path = inert(device["devicePath"].text())
            steps.append(f"Give {title} a block device at {path}, with `devices`.")
