"""The helpers of `test_way_back` that other tests use too."""

from pathlib import Path

from tests.real.swarm import SLEEP, RealSwarm

SECRET = "correct horse"


def furnish(swarm: RealSwarm, folder: Path) -> None:
    """Something of everything that is to be there afterwards."""
    file = folder / "hush"
    file.write_text(SECRET)
    swarm.docker(1, "secret", "create", "hush", str(file))
    swarm.docker(1, "network", "create", "-d", "overlay", "back")
    create = ("service", "create", "--detach", "--name", "sleeper", "--replicas", "6")
    swarm.docker(1, *create, "--secret", "hush", "--network", "back", *SLEEP)


def known(swarm: RealSwarm, by: int) -> list[list[str]]:
    """Ids and names of what users made, and of the nodes."""
    kinds = ("service ls", "secret ls", "network ls --filter driver=overlay")
    return [
        sorted(swarm.docker(by, *kind.split(), "--format", "{{.ID}} {{.Name}}").splitlines())
        for kind in kinds
    ] + [sorted(swarm.docker(by, "node", "ls", "--format", "{{.ID}}").split())]
