"""A call of a template's function is told from the same word in a text."""

import pytest

from swarmd.model.containers.template_calls import calls


@pytest.mark.parametrize(
    ("function", "text", "is_called"),
    [
        ("secret", 'A={{"a" | secret}}', True),
        ("secret", 'A={{printf `{"a":{"b":%q}}` (secret "p")}}', True),
        ("secret", 'A={{print "a secret"}} secret', False),
        ("ordinal", "a-{{ordinal .Task.Slot}}", True),
        ("ordinal", "ordinal-{{.Service.Labels.ordinal}}", False),
    ],
)
def test_only_an_action_calls_a_function(function: str, text: str, is_called: bool) -> None:
    assert calls(function, text) is is_called
