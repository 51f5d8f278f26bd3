"""A hexadecimal number of more than 64 bits is a string, as in go-yaml."""

import pytest

from swarmd.compose import load
from swarmd.compose.render import render
from swarmd.importing.output import stack_file
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack

pytestmark = pytest.mark.parametrize("digits", [40, 5000])


def test_in_a_compose_file(digits: int) -> None:
    key = "0x" + "F" * digits
    text = f"services: {{a: {{image: a, environment: {{KEY: {key}}}}}}}"
    assert key in render(load([("f.yml", text)], {}, folder="/"))


def test_in_an_imported_file(digits: int) -> None:
    key = "0x" + "F" * digits
    stack = Stack("files")
    text = f"{{id: a, container: {{docker: {{image: a}}}}, env: {{KEY: {key}}}}}"
    import_files(stack, [("f.yml", text)])
    assert key in stack_file(stack)
