"""docs/reference/commands.md shows today's commands and flags."""

from tools.reference import PAGE, SETTINGS_PAGE, page, settings_page


def test_the_reference_of_commands_is_up_to_date() -> None:
    is_current = PAGE.read_text() == page()  # pytest would take long to compare such texts
    assert is_current, "renew docs/reference/commands.md: .venv/bin/python -m tools.reference"


def test_the_table_of_settings_is_up_to_date() -> None:
    is_current = SETTINGS_PAGE.read_text() == settings_page()
    assert is_current, "renew docs/reference/settings.md: .venv/bin/python -m tools.reference"


def test_it_has_aliases_defaults_and_flags_that_repeat() -> None:
    text = page()
    assert "\n### swarmd stack deploy\n\n    swarmd stack deploy [OPTIONS] STACK\n" in text
    assert "Also: `swarmd stack up`." in text
    assert "each log (default all) |" in text
    assert "\n| `--label-add TEXT` … | Add or update a node label" in text
    assert "[ways to deploy](#ways-to-deploy) and the [ways to preview](#ways-to-preview)." in text
    assert "\n| [`swarmd up --dry-run`](#swarmd-up) | To see what `up` would change |\n" in text
    assert "swarmd relay" not in text, "only the daemon starts it"
