"""What a task's container may have beyond Docker's service spec.

container_options   devices, privileges, sharing and probes, stored in container labels
container_settings  their rows in the table of settings
capabilities        Linux capabilities to add and drop
grants              which options a node allows
private_secrets     the secrets that only the container's program may read
docker_socket       what a task gets for a mount of Docker's socket
task_api            the socket in a task with `--api discover`
template_calls      the functions that a spec's templates call
"""
