"""The helpers of `test_follow_image` that other tests use too."""


def push(swarm, image, command):
    container = swarm.docker(1, "create", "busybox", *command.split()).strip()
    swarm.docker(1, "commit", container, image)
    swarm.docker(1, "rm", container)
    return swarm.docker(1, "push", image).partition("digest: ")[2].split()[0]
