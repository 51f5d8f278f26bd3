"""The `swarmd` command on a host outside the swarm."""

import sys
from collections.abc import Callable, Iterator

import pytest

from tests.real.sshd import sshd
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real

Remote = Callable[..., str]


@pytest.fixture(scope="module")
def remote(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Remote]:
    """Runs `swarmd`, or `docker`, as a user of the manager, and returns all that it printed and its status."""
    hosts.reset()
    hosts.start(1)
    hosts.docker(1, "swarm", "init", "--advertise-addr", hosts.ip(1))
    hosts.lab.run(hosts.host(1), ["chgrp", "4321", "/run/swarmd.sock"])
    folder = tmp_path_factory.mktemp("ssh")
    (folder / "tmp").mkdir()
    (folder / "docker").symlink_to(hosts.docker_command(1)[0])
    with sshd(hosts, 1, folder, {"ops": "4321:4321", "guest": "4322:4322"}) as path:

        def run(user: str, *argv: str) -> str:
            variables = (
                f"PATH={path}",
                f"TMPDIR={folder}/tmp",
                f"SWARMD_HOST=ssh://{user}@{hosts.ip(1)}",
            )
            program = () if argv[0] == "docker" else (sys.executable, "-m", "swarmd")
            command = ["env", f"DOCKER_CONFIG={folder}/config", *variables, *program, *argv]
            said = hosts.lab.run(hosts.host(4), ["sh", "-c", '"$@" 2>&1; echo $?', "sh", *command])
            assert list((folder / "tmp").iterdir()) == []
            return said

        yield run


def test_a_user_deploys_over_ssh_and_the_history_names_her(remote: Remote) -> None:
    create = ("service", "create", "--no-resolve-image", "--update-monitor=1s", "--name=web")
    assert remote("ops", *create, *SLEEP).endswith("converged\n0\n")
    assert "ops(uid=4321)@unix" in remote("ops", "history", "--json", "web")
    assert remote("ops", "exec", "web.1", "sh", "-c", "echo inside; exit 7") == "inside\n7\n"


def test_a_docker_context_leads_to_the_swarm_and_not_to_its_engine(remote: Remote) -> None:
    assert "sees the swarm" in remote("ops", "context")
    assert remote("ops", "docker", "node", "ls", "--format={{.ManagerStatus}}") == "Leader\n0\n"


def test_a_refusal_names_its_cause(remote: Remote) -> None:
    assert remote("guest", "service", "ls").endswith("a member of the group docker\n1\n")
    refused = remote("nobody-here", "service", "ls")
    assert "Permission denied" in refused
    assert refused.endswith("works\n1\n")
