"""Secrets in a container's entrypoint, command and health check."""

import msgspec
import pytest

from swarmd.model.spec import ContainerSpec, Healthcheck
from swarmd.wire.container import container_request
from tests.unit.wire.helpers.container import ALONE, PLACE, TASK, spec


@pytest.mark.parametrize(("label", "expected"), [("yes", "sesame"), ("", '{{secret "pw"}}')])
def test_commands_get_secrets_only_with_their_label(label: str, expected: str) -> None:
    words = ("{{.State}}", '{{secret "pw"}}')
    container = ContainerSpec(
        image="redis",
        labels={"swarmd.command-secrets": label},
        command=words,
        args=words,
        healthcheck=Healthcheck(test=words),
    )
    request = container_request(TASK, spec(container), PLACE, ALONE, secrets={"pw": b"sesame\n"})
    sent = msgspec.json.decode(request.body)
    assert sent["Entrypoint"] == sent["Cmd"] == sent["Healthcheck"]["Test"] == [words[0], expected]
