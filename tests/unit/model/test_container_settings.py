"""The container labels in the table of settings."""

import dataclasses
import re

import pytest

from swarmd.model.containers import container_options
from swarmd.model.containers.container_options import NO_OPTIONS, with_label
from swarmd.model.settings import SETTINGS
from swarmd.model.spec import ContainerSpec
from swarmd.model.validation.pitfalls import pitfalls
from tests.unit.dispatcher.cluster import spec as make_spec

ROWS = {label: setting for label, setting in SETTINGS.items() if setting.of == "container"}


def test_each_option_has_a_row_and_a_constant():
    fields = [field.name for field in dataclasses.fields(NO_OPTIONS)]
    assert [getattr(container_options, field.upper()) for field in fields] == list(ROWS)


@pytest.mark.parametrize("setting", ROWS.values(), ids=ROWS)
def test_the_first_example_of_a_row_is_valid(setting):
    example = re.search(r"""(["`])(.+?)\1""", setting.help)[2]
    container = ContainerSpec(image="a", labels={setting.label: example})
    spec = make_spec(container_spec=container)
    assert pitfalls(spec) == []


@pytest.mark.parametrize("pair", ["privileged=no", "api=none", "ready=none", "pre-stop=[]"])
def test_an_option_that_is_off_is_no_option(pair):
    assert with_label(NO_OPTIONS, *f"swarmd.{pair}".split("=")) == NO_OPTIONS
