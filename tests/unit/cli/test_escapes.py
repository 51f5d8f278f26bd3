"""Text from a stack file or another node cannot control the terminal."""

import json

import pytest

from swarmd.cli.commands.payloads import pretty_view
from swarmd.cli.commands.service.manage import show_warnings
from swarmd.cli.format.pretty import pretty_node, pretty_service
from swarmd.cli.format.rows import rendered
from swarmd.cli.format.tables import json_text

RAW = "a\x1b[2K\x9b2K\r"
SHOWN = r"a\x1b[2K\x9b2K\r"


def test_a_warning_is_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    show_warnings({"Warnings": [f"{RAW}\n+ forged"]}, "")
    assert capsys.readouterr().err == f"{SHOWN}\\n+ forged\n"


def test_labels_are_escaped_in_pretty_output() -> None:
    spec = {"Name": "a", "Labels": {RAW: RAW}, "TaskTemplate": {}, "Mode": {"Global": {}}}
    found = {"ID": "i", "Spec": spec, "CreatedAt": "", "UpdatedAt": ""}
    for text in (pretty_node(found), pretty_service(found, str)):
        assert text.count(SHOWN) == 2
    assert pretty_view(found)["Labels"] == {SHOWN: SHOWN}


def test_a_format_escapes_the_cells_but_not_its_own_colours() -> None:
    assert (
        rendered([{"Error": RAW}], {}, "\x1b[1m{{.Error}}", is_table=False) == f"\x1b[1m{SHOWN}\n"
    )


def test_json_keeps_the_exact_text_in_printable_characters() -> None:
    row = {"Error": RAW}
    for source, meant in (("{{json .}}", row), ("{{json .Error}}", RAW)):
        text = rendered([row], {}, source, is_table=False).removesuffix("\n")
        assert text.isprintable()
        assert json.loads(text) == meant
    assert json_text([RAW], indent=1) == '[\n "a\\u001b[2K\\u009b2K\\r"\n]'
