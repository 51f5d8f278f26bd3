"""Translates the ports, variables, volumes and health checks of Marathon's containers.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.
"""

import posixpath
import re
from collections.abc import Mapping, Sequence

from swarmd.importing.fields import Field
from swarmd.importing.stack import Section, Stack, Target, inert, literal, network_check, slug
from swarmd.model.containers.container_options import LIVE, READY
from swarmd.model.settings import STICKY

#: Where Mesos mounts the task's directory; relative paths start there.
_SANDBOX = "/mnt/mesos/sandbox"
#: The first of the ports that replace those which Mesos would choose at random. Each task has its
#: own address, so all services can use the same numbers.
_FIRST_PORT = 31000
#: These three tables map flags of `docker run` to keys of a Compose service. The keys of the first
#: hold a single value, those of the second a list, and those of the third a mapping.
_SCALAR_FLAGS = {
    "hostname": "hostname",
    "user": "user",
    "workdir": "working_dir",
    "stop-signal": "stop_signal",
    "log-driver": "logging.driver",
}
_LIST_FLAGS = {
    "cap-add": "cap_add",
    "cap-drop": "cap_drop",
    "dns": "dns",
    "dns-search": "dns_search",
    "add-host": "extra_hosts",
}
_MAPPING_FLAGS = {"label": "labels", "env": "environment", "log-opt": "logging.options"}


def networks(definition: Field) -> None:
    """Report the network modes: all become the stack's network."""
    modes = (network["mode"] for network in definition["networks"].each())
    for mode in (definition["container.docker.network"], *modes):
        mode.to("the stack's overlay network; only published ports are open on the nodes")


def app_ports(stack: Stack, app: Field, service: Section) -> list[int]:
    """Publish the app's ports and set `$PORT0` and the like; returns the container's ports."""
    networks(app)
    mappings = app["container.portMappings"] or app["container.docker.portMappings"]
    declared = mappings or app["portDefinitions"] or app["ports"]
    if not declared:
        declared = Field([{"name": "default"}], app.origin)
        mappings = declared if _has_own_address(app) else mappings
        app["id"].to(
            f"the service {service.name}, with the one port that Marathon gives by default"
        )
    ports: list[int] = []
    for index, entry in enumerate(declared.each()):
        is_number = not isinstance(entry.value, dict)
        if mappings:
            container_port, host_port, service_port = (
                entry[key].to("ports").count()
                for key in ("containerPort", "hostPort", "servicePort")
            )
        else:
            port_field = entry if is_number else entry["port"]
            container_port = port_field.to("ports").count()
            service_port = container_port
            host_port = container_port if app["requirePorts"].to("ports").flag() else 0
        port = container_port or host_port or _FIRST_PORT + index
        ports.append(port)
        names = _name_port_variables(index, container_port)
        if not is_number and (name := entry["name"].to("a PORT_ variable").text()):
            names.append(f"PORT_{name.upper()}")
        service.at("environment").update(dict.fromkeys(names, str(port)))
        protocols = "tcp" if is_number else entry["protocol"].to("ports").text("tcp")
        if not is_number:
            _translate_virtual_ips(stack, service, entry, port, protocols.split(","))
        is_private = mappings and not (service_port or entry["hostPort"])
        if not is_private:
            _publish(service, port, host_port, service_port, protocols)
    if ports:
        service.at("environment")["PORTS"] = ",".join(map(str, ports))
    return ports


def _name_port_variables(index: int, container_port: int) -> list[str]:
    """Return the variables in which Marathon gives a port to the app, apart from the named one."""
    names = [f"PORT{index}"]
    if index == 0:
        names.append("PORT")
    if container_port:
        names.append(f"PORT_{container_port}")
    return names


def _has_own_address(app: Field) -> bool:
    """Whether the app is in a container network, where its default port is not open on the host."""
    modes = {network["mode"].text("container") for network in app["networks"].each()}
    is_user = app["container.docker.network"].text() == "USER"
    return "container" in modes or is_user or bool(app["ipAddress"])


def _translate_virtual_ips(
    stack: Stack, service: Section, port: Field, target: int, protocols: Sequence[str]
) -> None:
    """Translate a port's labels such as `VIP_0: /db:5432`, by which DC/OS apps find each other."""
    for key, label in port["labels"].entries().items():
        if not key.upper().startswith("VIP"):
            continue
        match = re.fullmatch(r"(?![0-9.]+:)([\w./-]+):([0-9]{1,5})", label.text())
        if match and all(
            service.map_port(int(match[2]), target, protocol) for protocol in protocols
        ):
            name = f"{match[1].replace('/', '')}.marathon.l4lb.thisdcos.directory"
            service.alias([name])
            label.to(f"the address {name}:{match[2]}")
        else:
            label.left_out("the swarm chooses addresses, and maps a port only once")
            stack.steps.append(
                f"Point clients of {inert(label.text())} at {service.name}:{target}."
            )


def _publish(
    service: Section, target: int, host_port: int, service_port: int, protocols: str
) -> None:
    for protocol in protocols.split(","):
        if host_port:
            _publish_host_port(service, target, host_port, protocol)
        if not host_port or service_port not in (0, host_port):
            service.publish(target, service_port, protocol)


def _publish_host_port(service: Section, target: int, published: int, protocol: str) -> None:
    service.publish(target, published, protocol, "host")
    service.put("deploy.update_config.order", "stop-first")


def endpoints(stack: Stack, container: Field, service: Section, main: Section) -> dict[str, int]:
    """Publish the endpoints of a pod's container; returns its ports by name."""
    ports_by_name = {}
    for endpoint in container["endpoints"].each():
        name = endpoint["name"].to("an ENDPOINT_ variable").required()
        host_port = endpoint["hostPort"].to("ports")
        free_port = _FIRST_PORT + len(main.body.get("ports", ()))
        ports_by_name[name] = (
            endpoint["containerPort"].to("ports").count() or host_port.count() or free_port
        )
        service.at("environment")[f"ENDPOINT_{name.upper()}"] = str(ports_by_name[name])
        listed = endpoint["protocol"].to("ports").texts() or ["tcp"]
        protocols = ["udp" if protocol == "udp" else "tcp" for protocol in listed]
        _translate_virtual_ips(stack, main, endpoint, ports_by_name[name], protocols)
        if host_port:
            for protocol in protocols:
                _publish_host_port(main, ports_by_name[name], host_port.count(), protocol)
    return ports_by_name


def environment(stack: Stack, variables: Field, service: Section, secrets: Field) -> None:
    """Copy variables.  A mapping in place of a value refers to a secret."""
    for name, value in variables.entries().items():
        if isinstance(value.value, dict):
            key = value["secret"].text()
            secret = secrets.entries().get(key)
            origin = secret["source"].text() if secret else f"{key} of {service.name}"
            stack.ask_variable(service, name, value, f"the secret {origin}")
        else:
            service.at("environment")[name] = literal(value.kept("environment").text())


def parameters(flags: Field, service: Section) -> None:
    """Translate flags of `docker run`."""
    for flag in flags.each():
        key = flag["key"].text()
        value = flag["value"].text()
        if path := _SCALAR_FLAGS.get(key):
            service.put(path, value)
        elif path := _LIST_FLAGS.get(key):
            service.add(path, value)
        elif path := _MAPPING_FLAGS.get(key):
            name, _, value = value.partition("=")
            service.at(path)[name] = literal(value) if key == "env" else value
        else:
            flag.left_out(f"--{key} is not translated: add its Compose key, if there is one")
            continue
        flag.to(path)


def app_volumes(stack: Stack, app: Field, service: Section) -> None:
    """Mount an app's volumes.  A relative `hostPath` refers to a persistent volume."""
    volumes = app["container.volumes"].each()
    persistent = {volume["containerPath"].text() for volume in volumes if volume["persistent"]}
    for volume in volumes:
        path = volume["containerPath"].to("volumes").required()
        host = volume["hostPath"].to("volumes")
        target = posixpath.join(_SANDBOX, path)
        is_read_only = volume["mode"].to("volumes").text() == "RO"
        if volume["persistent"] or host.text() in persistent:
            volume["persistent"].to("an empty volume for each slot, without a size limit")
            name = stack.volume(service.name, host.text(path))
            service.mount("volume", name, target, read_only=is_read_only, per="slot")
            service.put("deploy.update_config.order", "stop-first")
        elif external := volume["external"]:
            name = external["name"].to("volumes").required()
            key = stack.volume(name)
            entry = stack.top.at("volumes")[key]
            entry["name"] = name
            if driver := external["options"].entries().get("dvdi/driver"):
                entry["driver"] = driver.kept("the volume's driver").text()
            service.mount("volume", key, target, read_only=is_read_only)
        elif volume["secret"]:
            _mount_secret(stack, service, volume["secret"], target)
        elif host.text().startswith("/"):
            _add_bind_mount(service, host.text(), target, is_read_only=is_read_only)
        else:
            volume.left_out("it refers to the Mesos sandbox: put the files into the image")


def pod_volumes(
    stack: Stack, pod: Field, container: Field, service: Section, main: Section
) -> None:
    """Mount the volumes of a pod's container."""
    volumes = {volume["name"].text(): volume for volume in pod["volumes"].each()}
    for mount in container["volumeMounts"].each():
        name, path = (mount[key].to("volumes").required() for key in ("name", "mountPath"))
        if name not in volumes:
            raise mount.error(f"refers to the volume {name}, which the pod lacks: declare it")
        volume = volumes[name]
        target = posixpath.join(_SANDBOX, path)
        is_read_only = mount["readOnly"].to("volumes").flag()
        if target != path:
            service.put("working_dir", _SANDBOX)
        volume["name"].to("volumes")
        if host := volume["host"].to("a bind mount"):
            _add_bind_mount(service, host.text(), target, is_read_only=is_read_only)
        elif volume["secret"]:
            _mount_secret(stack, service, volume["secret"], target)
        elif volume["persistent"].to("an empty volume for each slot, without a size limit"):
            source = stack.volume(main.name, name)
            service.mount("volume", source, target, read_only=is_read_only, per="slot")
            for member in (main, service):
                member.put("deploy.update_config.order", "stop-first")
            main.at("deploy.labels")[STICKY] = "yes"
        else:
            volume["name"].to("a volume for each slot; it outlives the tasks")
            source = stack.pod_volume(main.name, name)
            service.mount("volume", source, target, read_only=is_read_only)


def _add_bind_mount(service: Section, source: str, target: str, *, is_read_only: bool) -> None:
    service.mount("bind", source, target, read_only=is_read_only, bind={"create_host_path": True})


def _mount_secret(stack: Stack, service: Section, source: Field, target: str) -> None:
    name = slug(f"{service.name}-{source.to('an external secret').text()}")
    stack.external("secrets", name)
    service.add("secrets", {"source": name, "target": target})


def app_check(stack: Stack, check: Field, service: Section, ports: Sequence[int]) -> None:
    """Translate one of an app's health checks."""
    protocol, command, port, index, path = (
        check[key].to("healthcheck.test")
        for key in ("protocol", "command.value", "port", "portIndex", "path")
    )
    scheme = protocol.text("HTTP").removeprefix("MESOS_").lower()
    if scheme == "command":
        _set_health_check(check, service, ["CMD-SHELL", command.required()])
    else:
        number = port.count()
        if not number and index.count() < len(ports):
            number = ports[index.count()]
        _translate_network_check(stack, check, service, Target(scheme, number, path.text()))


def pod_check(stack: Stack, check: Field, service: Section, ports: Mapping[str, int]) -> None:
    """Translate the health check of a pod's container."""
    if command := check["exec.command"].to("healthcheck.test"):
        shell = command["shell"].text()
        _set_health_check(
            check, service, ["CMD-SHELL", shell] if shell else ["CMD", *command["argv"].texts()]
        )
    elif action := (check["http"] or check["tcp"]).to("healthcheck.test"):
        scheme = action["scheme"].text("http").lower() if check["http"] else "tcp"
        port = ports.get(action["endpoint"].text(), 0)
        _translate_network_check(stack, check, service, Target(scheme, port, action["path"].text()))


def _translate_network_check(stack: Stack, check: Field, service: Section, target: Target) -> None:
    """Translate an HTTP or TCP check to probes, or to a command with `--network-checks`.

    As in Marathon, an unhealthy task gets no traffic. It is also replaced, unless
    `maxConsecutiveFailures` is 0.
    """
    if stack.has_network_checks:
        _set_health_check(check, service, network_check(check, target))
        return
    if READY in service.body.get("labels", ()):
        check.left_out("a task has only one probe of each kind")
        return
    interval = check["intervalSeconds"].seconds(60)
    timeout = check["timeoutSeconds"].seconds(20)
    grace = f"{max(1, check['gracePeriodSeconds'].count(300))}s"
    retries = check["maxConsecutiveFailures"].count(3)
    service.probe(check, READY, target, interval=interval, timeout=timeout, retries=1)
    if retries and READY in service.body.get("labels", ()):
        times = {"interval": interval, "timeout": timeout, "start_period": grace}
        service.probe(check, LIVE, target, **times, retries=retries)
        check.to(f"the container labels {READY} and {LIVE}")


def _set_health_check(check: Field, service: Section, test: list[str] | None) -> None:
    retries = check["maxConsecutiveFailures"].kept("healthcheck.retries").count(3)
    if not retries:
        check.left_out("it must never end the task, and a failed health check does")
    elif test:
        service.at("healthcheck").update(
            test=test,
            interval=check["intervalSeconds"].to("healthcheck.interval").seconds(60),
            timeout=check["timeoutSeconds"].to("healthcheck.timeout").seconds(20),
            start_period=check["gracePeriodSeconds"].to("healthcheck.start_period").seconds(300),
            retries=retries,
        )
