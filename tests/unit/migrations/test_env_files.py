"""A project is planned again from the files that 0.6.0 has stored with their byte order marks."""

from swarmd.deploy.inputs import index_values
from swarmd.deploy.sources import decode_project
from swarmd.deploy.stored import load_stored

MARK = "\ufeff"
COMPOSE_FILE = """\
include: [db.yaml]
services:
  web:
    image: web:${TAG}
    env_file: web.env
"""
INPUTS = {
    "Folder": "/srv/shop",
    "MainFiles": ["compose.yaml"],
    "EnvFiles": {".env": f"{MARK}TAG=2\n", "web.env": f"{MARK}COLOUR=blue\n"},
}
ANSWER = {
    "Files": [
        {"Name": "compose.yaml", "Text": MARK + COMPOSE_FILE, "Inputs": INPUTS},
        {"Name": "db.yaml", "Text": MARK + "services: {db: {image: db}}\n"},
    ]
}


def test_the_first_line_of_each_file_counts():
    services = load_stored("shop", decode_project(ANSWER)).model["services"]
    assert services["web"]["image"] == "web:2"
    assert services["web"]["environment"] == {"COLOUR": "blue"}
    assert services["db"]["image"] == "db"


def test_edits_are_compared_with_the_first_variables_too():
    values = index_values(decode_project(ANSWER).files)
    assert (values["TAG"], values["COLOUR"]) == ({"2"}, {"blue"})
