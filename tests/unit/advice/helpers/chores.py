"""The helpers of `test_chores` that other tests use too."""

from swarmd.client.http import Client
from swarmd.console import chores
from swarmd.console.applications import identify_files
from tests.unit.advice.conftest import Site


def connect() -> Client:
    return Client("unix:///simulated")


def plan(action: str, **fields: object) -> dict:
    base = identify_files(chores._fetch_project(connect(), "blog"))
    return chores.run(connect(), {"stack": "blog", "action": action, "base": base, **fields})


def do(site: Site, action: str, **fields: object) -> dict:
    site.user.turn_to(site.swarm.first)
    shown = plan(action, **fields)
    plan(action, **fields, version=shown["version"])
    site.user.wait(30)
    return shown


def judge() -> tuple[str, str]:
    listed = connect().get("/swarmd/operations", {"protection": "1"})["Protections"]
    return next(
        (found["Level"], found["Reason"]) for found in listed if found["Service"] == "blog_db"
    )
