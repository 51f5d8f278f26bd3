"""Scale and Update change one value of a file that a person has written, and nothing else."""

import pytest

from swarmd.console._compose_text import set_value
from swarmd.errors import PreconditionError

REPLICAS = ("services", "web", "deploy", "replicas")
IMAGE = ("services", "web", "image")
WEB = "services:\n  web:\n    image: nginx:1 # ours\n"
DEPLOY = "    deploy:\n      replicas: 3\n"
DB = "\n  # The database.\n  db:\n    image: postgres\n"
BASE = "x-base: &base\n  image: nginx:1\n  deploy: {mode: replicated}\n"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (WEB, WEB + DEPLOY),
        (WEB.rstrip(), WEB + DEPLOY),
        (WEB + DB, WEB + DEPLOY + DB),
        ("# größer 😀\n" + WEB + DB, "# größer 😀\n" + WEB + DEPLOY + DB),
        ((WEB + DB).replace("\n", "\r\n"), (WEB + DEPLOY + DB).replace("\n", "\r\n")),
        (WEB + DEPLOY.replace("3", "12") + DB, WEB + DEPLOY + DB),
        (
            WEB + "    deploy:\n        mode: replicated\n    init: true\n",
            WEB + "    deploy:\n        mode: replicated\n        replicas: 3\n    init: true\n",
        ),
        (
            WEB + "    command: |\n      run\n" + DB,
            WEB + "    command: |\n      run\n" + DEPLOY + DB,
        ),
        (
            '{"services": {"web": {"image": "a"}}}',
            '{"services": {"web": {"deploy": {"replicas": 3}, "image": "a"}}}',
        ),
    ],
)
def test_replicas_are_written_into_the_files_layout(old: str, new: str) -> None:
    assert set_value({"c.yml": old}, REPLICAS, 3) == {"c.yml": new}


@pytest.mark.parametrize(
    ("old", "image", "new"),
    [
        (WEB, "nginx:2", WEB.replace("nginx:1", "nginx:2")),
        (WEB.replace("nginx:1", "'a'"), "nginx:2", WEB.replace("nginx:1", '"nginx:2"')),
        (WEB, "a\n    privileged: true", WEB.replace("nginx:1", '"a\\n    privileged: true"')),
        (
            BASE + "services:\n  web:\n    <<: *base\n",
            "nginx:2",
            BASE + "services:\n  web:\n    <<: *base\n    image: nginx:2\n",
        ),
    ],
)
def test_an_image_stays_one_value(old: str, image: str, new: str) -> None:
    assert set_value({"c.yml": old}, IMAGE, image) == {"c.yml": new}


def test_the_file_that_wins_is_changed_or_else_the_first() -> None:
    override = "services: {web: {image: nginx:3}}"
    texts = {"other.yml": f"services:{DB}", "c.yml": WEB, "override.yml": override}
    assert list(set_value(texts, IMAGE, "nginx:2")) == ["override.yml"]
    assert list(set_value(texts, REPLICAS, 3)) == ["c.yml"]


@pytest.mark.parametrize(
    ("text", "path", "reason"),
    [
        (WEB.replace(":1", ":${TAG}"), IMAGE, "image comes from a variable"),
        (WEB + DEPLOY.replace("3", "$COUNT"), REPLICAS, "comes from a variable"),
        (f"services:{DB}", IMAGE, "no service web"),
        ("services:\n  web: &web\n    image: a\n  job: *web\n", IMAGE, "only you"),
        ("services:\n  web: {image: &image a}\n  job: {image: *image}\n", IMAGE, "only you"),
        (BASE + "services:\n  web:\n    <<: *base\n", REPLICAS, "only you"),
        (WEB + "    command: |\n      run\n      # a part of it\n", REPLICAS, "only you"),
        (WEB + "---\n" + WEB, IMAGE, "only you"),
    ],
)
def test_what_would_change_more_is_refused(text: str, path: tuple, reason: str) -> None:
    with pytest.raises(PreconditionError, match=reason):
        set_value({"c.yml": text}, path, 3 if path is REPLICAS else "b")
