"""Translates a pod spec: each container becomes a service.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.  `pod.main` is the service of the pod's first container.
"""

from swarmd.importing.fields import Field, Table
from swarmd.importing.manifests import Pod, memory, quantity
from swarmd.importing.stack import Section, Target, cores, image, inert, network_check, size
from swarmd.importing.storage import mounts_only_files, translate_mounts
from swarmd.importing.variables import ContainerVariables
from swarmd.model.containers.container_options import LIVE, READY
from swarmd.model.settings import PRIORITY, TOLERATE
from swarmd.model.validation.validate import MIN_MEMORY

#: Kubernetes never restarts a pod that is slow to get ready.  So a health check that is made from a
#: readiness probe gets this long start period, which is Kubernetes' default progress deadline.
_READINESS_START_PERIOD_S = 600
#: The kernel refuses a smaller quota, so Kubernetes raises a limit to this too.
_MIN_CPU_LIMIT = 0.01


def _read_cpus(source: Field) -> str:
    return cores(quantity(source))


def _read_cpu_limit(source: Field) -> str:
    limit = quantity(source)
    if limit:  # 0 means that there is no limit
        limit = max(limit, _MIN_CPU_LIMIT)
    return cores(limit)


def _read_memory_request(source: Field) -> str:
    return size(MIN_MEMORY) if 0 < quantity(source) < MIN_MEMORY else memory(source)


def _read_dns_options(source: Field) -> list[str]:
    options = []
    for variable in source.each():
        name = variable["name"].required()
        value = variable["value"].text()
        if name == "ndots":
            variable.left_out("the names of services resolve without search domains")
        else:
            options.append(f"{name}:{value}" if value else name)
    return options


_NETWORK_FIELDS: Table = {
    "hostname": ("hostname", Field.text),
    "dnsConfig.nameservers": ("dns", Field.texts),
    "dnsConfig.searches": ("dns_search", Field.texts),
    "dnsConfig.options": ("dns_opt", _read_dns_options),
}
_SHARED_CONTAINER_FIELDS: Table = {
    "metadata.labels": ("labels", Field.pairs),
    "spec.securityContext.supplementalGroups": ("group_add", Field.texts),
}
_CONTAINER_FIELDS: Table = {
    "workingDir": ("working_dir", Field.text),
    "tty": ("tty", Field.flag),
    "stdin": ("stdin_open", Field.flag),
    "resources.limits.cpu": ("deploy.resources.limits.cpus", _read_cpu_limit),
    "resources.limits.memory": ("deploy.resources.limits.memory", memory),
    "resources.requests.cpu": ("deploy.resources.reservations.cpus", _read_cpus),
    "resources.requests.memory": ("deploy.resources.reservations.memory", _read_memory_request),
    "securityContext.privileged": ("privileged", Field.flag),
    "securityContext.readOnlyRootFilesystem": ("read_only", Field.flag),
    "securityContext.capabilities.add": ("cap_add", Field.texts),
    "securityContext.capabilities.drop": ("cap_drop", Field.texts),
}


def translate_pod(pod: Pod) -> None:
    """Fill the main service, and add services for sidecars and init containers."""
    spec = pod.spec
    main = pod.main
    if not spec["containers"].each():
        raise spec["containers"].error("is missing: add a container")
    first, *others = spec["containers"].each()
    spec["restartPolicy"].to("deploy.restart_policy")
    _translate_network(pod)
    first["name"].to(f"the service {main.name}")
    _translate_container(pod, first, main)
    # Init containers run in order: each job waits for the previous one, and `main` for the last.
    wait_for_previous: dict[str, object] = {}
    for container in spec["initContainers"].each():
        # An init container with a restart policy is a native sidecar.
        restart_policy = container["restartPolicy"]
        restart_policy.to("a sidecar, which starts after the first container")
        if restart_policy:
            others.append(container)
        elif job := _add_init_job(pod, container):
            job.body.update(wait_for_previous)
            wait_for_previous = {
                "depends_on": {job.name: {"condition": "service_completed_successfully"}}
            }
    main.body.update(wait_for_previous)
    for container in others:
        if pod.mode == "replicated-job":
            container.left_out("a job has only one container")
            pod.stack.steps.append(
                f"Move the container {inert(container['name'].text())} into the image of {main.name}."
            )
        else:
            sidecar = _add_extra_service(pod, container)
            pod.sidecars.append(sidecar)
            sidecar.follow(main)
            policy = main.at("deploy").get("restart_policy")
            # A native sidecar always restarts, so it does not inherit the pod's policy.
            if policy and not container["restartPolicy"]:
                sidecar.put("deploy.restart_policy", dict(policy))


def _translate_network(pod: Pod) -> None:
    spec = pod.spec
    main = pod.main
    main.copy(spec, _NETWORK_FIELDS)
    spec["hostNetwork"].to("networks")
    if spec["hostNetwork"].flag():
        pod.stack.use_host_network(main)
        if pod.mode == "replicated":  # two tasks on a node would listen on the same ports
            main.put("deploy.update_config.order", "stop-first")
    for alias in spec["hostAliases"].to("extra_hosts").each():
        for name in alias["hostnames"].texts():
            main.add("extra_hosts", f"{name}:{alias['ip'].required()}")
    for sysctl in spec["securityContext.sysctls"].to("sysctls").each():
        main.at("sysctls")[sysctl["name"].required()] = sysctl["value"].text()


def _add_extra_service(pod: Pod, container: Field) -> Section:
    name = container["name"]
    service = pod.stack.service(name, f"{pod.main.name}-{name.required()}")
    for label in (TOLERATE, PRIORITY):
        if value := pod.main.at("deploy").get("labels", {}).get(label):
            service.at("deploy.labels")[label] = value
    _translate_container(pod, container, service)
    return service


def _add_init_job(pod: Pod, container: Field) -> Section | None:
    must_run_with_task = container["securityContext.privileged"].flag() or pod.mode != "replicated"
    if must_run_with_task or not mounts_only_files(pod, container):
        container.left_out("it has to run before each task: move its work into the entrypoint")
        name = container["name"].text()
        pod.stack.steps.append(
            f"Move the init container {inert(name)} into the entrypoint of {pod.main.name}."
        )
        return None
    job = _add_extra_service(pod, container)
    job.copy(pod.spec, _NETWORK_FIELDS)
    if hosts := pod.main.body.get("extra_hosts"):
        job.put("extra_hosts", hosts)
    job.put("deploy.mode", "replicated-job")
    is_retried = pod.spec["restartPolicy"].text() != "Never"
    job.put("deploy.restart_policy.condition", "on-failure" if is_retried else "none")
    container["name"].to(f"the job {job.name}, which runs once for all tasks")
    return job


def _translate_container(pod: Pod, container: Field, service: Section) -> None:
    service.put("image", image(container["image"].kept("image")))
    service.copy(pod.template, _SHARED_CONTAINER_FIELDS).copy(container, _CONTAINER_FIELDS)
    grace = pod.spec["terminationGracePeriodSeconds"].to("stop_grace_period")
    service.put("stop_grace_period", grace.seconds(30))
    # In Kubernetes a request defaults to the limit.
    for key, limit in service.at("deploy").get("resources", {}).get("limits", {}).items():
        service.at("deploy.resources.reservations").setdefault(key, limit)
    if gpus := container["resources.limits"].entries().get("nvidia.com/gpu"):
        gpus.to("gpus, which tasks share")
        service.put("gpus", [{"count": int(quantity(gpus))}])
    pod.stack.ask_grants(service)
    variables = ContainerVariables(pod, container, service)
    for key, target in (("command", "entrypoint"), ("args", "command")):
        if words := container[key].kept(target).texts():
            service.put(target, [variables.expand(word, container[key]) for word in words])
    user = pod.security(container, "runAsUser")
    group = pod.security(container, "runAsGroup")
    if fs_group := pod.spec["securityContext.fsGroup"]:
        fs_group.to("group_add, and the group of secrets and configs; volumes keep their owner")
        service.add("group_add", fs_group.text())
    if user:
        service.put(
            "user", ":".join(str(part.to("user").count()) for part in (user, group) if part)
        )
    for port in container["ports"].each():
        if port["hostPort"].count() and not pod.main.is_on_host_network:
            target_port = port["containerPort"].to("ports")
            published = port["hostPort"].to("ports")
            protocol = port["protocol"].to("ports").text("tcp")
            host_ip = port["hostIP"].to("ports").text()
            pod.main.publish(target_port.count(), published.count(), protocol, "host", host_ip)
            pod.main.put("deploy.update_config.order", "stop-first")
    translate_mounts(pod, container, service)
    _translate_health_check(pod, container, service, variables)
    if not pod.stack.has_network_checks:
        _translate_probes(pod, container, service)


def _translate_probes(pod: Pod, container: Field, service: Section) -> None:
    for key, label in (("readinessProbe", READY), ("livenessProbe", LIVE)):
        probe = container[key]
        where = f"the container label {label}"
        if not (target := _read_probe_target(pod, probe, where)):
            continue
        if label == READY and pod.mode == "replicated-job":
            probe.left_out("nothing waits for a job's task to be ready")
            continue
        options = {
            "interval": f"{probe['periodSeconds'].count() or 10}s",
            "timeout": f"{probe['timeoutSeconds'].count() or 1}s",
            "retries": probe["failureThreshold"].count() or 3,
        }
        if label == LIVE:
            options["start_period"] = f"{max(1, _read_start_period_s(container, probe, where))}s"
        service.probe(probe, label, target, **options)


def _read_start_period_s(container: Field, probe: Field, where: str) -> int:
    """Return the seconds after a start during which failed probes do not count."""
    start = probe["initialDelaySeconds"].to(where).count()
    if startup := container["startupProbe"]:
        delay, period, tries = (
            startup[name].to(where)
            for name in ("initialDelaySeconds", "periodSeconds", "failureThreshold")
        )
        start += delay.count() + period.count(10) * tries.count(3)
    return start


def _translate_health_check(
    pod: Pod, container: Field, service: Section, variables: ContainerVariables
) -> None:
    """Translate one probe to the health check.

    A failed health check restarts the task, so the liveness probe is the closer match.
    """
    for key in ("livenessProbe", "readinessProbe"):
        probe = container[key]
        if probe and (test := _build_health_test(pod, probe, variables)):
            break
    else:
        service.put("healthcheck.disable", value=True)  # Kubernetes ignores the image's check
        return
    start = _read_start_period_s(container, probe, "healthcheck.start_period")
    if key == "readinessProbe":
        start = max(start, _READINESS_START_PERIOD_S)
    service.at("healthcheck").update(
        test=test,
        interval=probe["periodSeconds"].to("healthcheck.interval").seconds(10),
        timeout=probe["timeoutSeconds"].to("healthcheck.timeout").seconds(1),
        retries=probe["failureThreshold"].kept("healthcheck.retries").count(3),
        start_period=f"{start}s",
    )


def _build_health_test(pod: Pod, probe: Field, variables: ContainerVariables) -> list[str] | None:
    where = "healthcheck.test; a task that fails it is replaced"
    if command := probe["exec.command"]:
        words = [variables.expand(word, command) for word in command.texts()]
        command.to(where)
        return ["CMD", *words]
    if not (probe["httpGet"] or probe["tcpSocket"]):
        probe.left_out("only exec, HTTP and TCP probes can be translated")
    probe_target = _read_probe_target(pod, probe, where) if pod.stack.has_network_checks else None
    return network_check(probe, probe_target) if probe_target else None


def _read_probe_target(pod: Pod, probe: Field, where: str) -> Target | None:
    """Return the target of an HTTP or TCP probe, or None for any other probe."""
    action = probe["httpGet"] or probe["tcpSocket"]
    if not action:
        return None
    scheme = action["scheme"].to(where).text("http").lower() if probe["httpGet"] else "tcp"
    headers = tuple(
        f"{header['name'].required()}: {header['value'].text()}"
        for header in action["httpHeaders"].to(where).each()
    )
    port = pod.port(action["port"].to(where))
    path = action["path"].to(where).text()
    return Target(scheme, port, path, headers)
