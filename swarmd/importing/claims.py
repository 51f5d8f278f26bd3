"""Finds the PersistentVolume that has the data of a claim.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.
"""

from swarmd.importing.fields import Field
from swarmd.importing.manifests import Pod, identity
from swarmd.importing.stack import inert
from swarmd.model import settings


def storage_of(pod: Pod, claim: Field) -> Field | None:
    """Return the spec of the claim's PersistentVolume, or None if no mount can reach its data."""
    volume = _find_bound_volume(pod, claim.text())
    if volume is None or not any(volume["spec"][key] for key in ("nfs", "hostPath", "local")):
        return None
    name = identity(volume).name
    claim.to(f"a mount of the PersistentVolume {name}")
    if claim_object := pod.find("PersistentVolumeClaim", claim.text()):
        claim_object["spec"].to(f"a mount of the PersistentVolume {name}")
    if not volume["spec.nfs"]:
        _keep_on_host(pod, volume)
    return volume["spec"]


def ask_data(pod: Pod, claim: str, source: str) -> None:
    """Add a step if the volume `source` starts empty, although its claim has data somewhere."""
    volume = _find_bound_volume(pod, claim)
    claim_object = pod.find("PersistentVolumeClaim", claim)
    if volume:
        volume.left_out("this type of volume needs Kubernetes")
        name = identity(volume).name
    else:
        name = claim_object["spec.volumeName"].text() if claim_object else ""
    if name:
        pod.stack.steps.append(
            f"Copy the data of the PersistentVolume {inert(name)} into the volume {source}, "
            "which starts empty."
        )


def _find_bound_volume(pod: Pod, name: str) -> Field | None:
    """Return the PersistentVolume that is bound to the claim `name`, or None.

    That is the volume which the claim names, or else the one which names the claim, or else the
    only one which fits it.
    """
    claim = pod.find("PersistentVolumeClaim", name)
    volumes = pod.neighbours.volumes
    if claim and (volume_name := claim["spec.volumeName"].text()):
        return next((volume for volume in volumes if identity(volume).name == volume_name), None)
    for volume in volumes:
        volume_namespace = volume["spec.claimRef.namespace"].text(pod.namespace)
        if (volume_namespace, volume["spec.claimRef.name"].text()) == (pod.namespace, name):
            return volume
    fitting = [volume for volume in volumes if claim and _fits(claim, volume)]
    if len(fitting) != 1:
        return None
    # A volume serves one claim, and the input does not say which of several got it.
    claims = (
        candidate
        for (kind, _), candidate in pod.neighbours.named.items()
        if kind == "PersistentVolumeClaim"
    )
    is_only_claim = sum(_fits(other, fitting[0]) for other in claims) == 1
    claiming_namespace = pod.stack.claimed.setdefault(identity(fitting[0]).name, pod.namespace)
    is_taken = claiming_namespace != pod.namespace
    return fitting[0] if is_only_claim and not is_taken else None


def _fits(claim: Field, volume: Field) -> bool:
    requested = claim["spec"]
    offered = volume["spec"]
    labels = volume["metadata.labels"].pairs()
    return (
        requested["volumeName"].text() in ("", identity(volume).name)
        and not (offered["claimRef"] or requested["selector.matchExpressions"])
        and requested["storageClassName"].text() == offered["storageClassName"].text()
        and set(requested["accessModes"].texts()) <= set(offered["accessModes"].texts())
        and requested["selector.matchLabels"].pairs().items() <= labels.items()
    )


def _keep_on_host(pod: Pod, volume: Field) -> None:
    """Constrain the pod to the host that has the volume's directory, or ask the user to."""
    affinity = volume["spec.nodeAffinity"]
    if pod.mode == "replicated":
        pod.main.put("deploy.update_config.order", "stop-first")
    terms = affinity["required.nodeSelectorTerms"].each()
    hosts = [
        host
        for term in terms
        for expression in term["matchExpressions"].each()
        if (expression["key"].text(), expression["operator"].text())
        == ("kubernetes.io/hostname", "In")
        for host in expression["values"].texts()
    ]
    if len(hosts) == len(terms) == 1:
        pod.main.constrain(terms[0], f"node.hostname == {hosts[0]}")
        return
    if pod.mode == "replicated":
        pod.main.at("deploy.labels")[settings.STICKY] = "yes"
    pod.stack.steps.append(
        f"Constrain {pod.main.name} to the host that has the data of the PersistentVolume "
        f"{inert(identity(volume).name)}."
    )
