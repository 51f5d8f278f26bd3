"""The helpers of `test_follower` that other tests use too."""

from pathlib import Path

from swarmd.deploy.followed_commit import send_commit
from swarmd.model.deployment.branch import BranchSpec
from swarmd.ports.follower import FollowerJob


def deploy(root: Path, variables: bytes = b"", swarm: str = "prod") -> str:
    job = FollowerJob(stack="shop", spec=b"", commit="0" * 40, variables=variables)
    return send_commit(
        f"unix://{root}/unused", root, job, BranchSpec(url="", branch="", swarm=swarm)
    ).refusal
