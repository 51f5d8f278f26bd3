"""Describes a field of a spec in the words of Compose files and flags, for errors about rights.

A caller needs a *grant*, an extra permission, to set some fields.  Such a *need* names its field by
the path in Docker's JSON, such as `EndpointSpec.Ports[0]`, which a remark in parentheses may
follow.
"""

import re

from swarmd.lib.printable import one_line

_CONTAINER = r"TaskTemplate\.ContainerSpec\."
_MOUNT = rf"{_CONTAINER}Mounts\[\d+\]"
_NETWORK = r"TaskTemplate\.Networks\[\d+\]"
_OPTION = rf"{_CONTAINER}Labels\.swarmd\."
#: The words for each pattern of a path; the first that matches counts.  `{value}` is the value of
#: the grant, and `{0}` is the pattern's group.
_WORDS = {
    r"EndpointSpec\.Ports\[\d+\]": "the published port {value}",
    r"EndpointSpec\.Ports": "the number of published ports",
    _MOUNT: "the bind mount {value}",
    rf"{_MOUNT}\.Source": "the volume {value}",
    rf"{_MOUNT}\.Type": "a mount that is no volume, bind mount or tmpfs",
    rf"{_MOUNT}\.BindOptions\.Propagation": "a bind mount with shared propagation",
    rf"{_MOUNT}\.VolumeOptions\.DriverConfig": "a volume with the driver {value} or its options",
    rf"{_MOUNT}\.VolumeOptions\.Labels\.(.+)": "the label {0} of a volume",
    rf"{_CONTAINER}Mounts": "the mount of a socket",
    rf"{_CONTAINER}Image": "the image {value}",
    rf"{_CONTAINER}Secrets": "the secret {value}",
    rf"{_CONTAINER}Configs": "the config {value}",
    rf"{_CONTAINER}Hostname": "the hostname {value}",
    rf"{_CONTAINER}CapabilityAdd": "the added capability {value}",
    rf"{_CONTAINER}Sysctls": "the sysctl {value}",
    rf"{_CONTAINER}Ulimits": "the ulimit {value}",
    rf"{_CONTAINER}OomScoreAdj": "a negative oom_score_adj",
    rf"{_CONTAINER}Isolation": "another isolation than the default",
    rf"{_CONTAINER}Privileges\.(Seccomp|AppArmor)": "another {0} profile than the default",
    rf"{_CONTAINER}Privileges\.SELinuxContext": "an SELinux label",
    rf"{_OPTION}privileged": "a privileged container",
    rf"{_OPTION}(post-start|pre-stop)": "a privileged {0} hook",
    rf"{_OPTION}(pid|ipc)": "the host's {0} namespace",
    rf"{_OPTION}gpus": "the use of GPUs",
    rf"{_OPTION}devices": "the device {value}",
    rf"{_CONTAINER}Labels\.(.+)": "the container's label {0}",
    rf"{_CONTAINER}Labels": "the use of another service's volumes or processes",
    _NETWORK: "the network {value}",
    rf"{_NETWORK}\.Aliases": "the network alias {value}",
    rf"{_NETWORK}\.DriverOpts": "a driver option for a network",
    r"TaskTemplate\.LogDriver": "the log driver {value}",
    r"TaskTemplate\.LogDriver\.Options": "an option of the log driver",
    r"TaskTemplate\.Runtime": "another runtime than containers",
    r"TaskTemplate\.Resources\.SwapBytes": "more swap than the memory limit",
    r"TaskTemplate\.Resources\.Reservations\.GenericResources": "a reserved GPU or generic resource",
    r"TaskTemplate\.Placement\.Constraints": "the placement",
    r"Labels\.swarmd\.depends-on": "the dependency on {value}",
    r"Labels\.(?:swarmd\.route|traefik\.http\.routers)": "the route for {value}",
    r"Labels\.(.+)": "the label {0}",
    r"Labels\[(.+)\]": "the label {0}",
    r"Name": "the name {value}",
    r"Ingress": "an ingress network",
    r"Driver": "a driver of a single host",
    r"Options": "a driver option",
    r"IPAM": "the choice of a subnet or of IPAM options",
    r"ConfigFrom": "the use of another network's configuration",
}


def describe_need(field: str, grant: str) -> str:
    """Return the words for a field, such as "the published port 8080", or else the field's path."""
    path, opening, remark = field.partition(" (")
    kind, _, value = grant.partition("=")
    if kind == "bind":
        value = value.removesuffix(":ro")
    if not grant and re.fullmatch(_MOUNT, path):
        return "a bind mount with a template or :ro in its path"
    for pattern, words in _WORDS.items():
        if found := re.fullmatch(pattern, path):
            subject = words.format(*found.groups(), value=value).rstrip()
            return one_line(f"{subject}{opening}{remark}")
    return field
