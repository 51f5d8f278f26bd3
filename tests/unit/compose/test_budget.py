"""A load has one budget, however its files multiply the work."""

from pathlib import Path

import pytest

from swarmd import compose
from swarmd.client import files
from swarmd.compose.reading.budget import MAX_CHAIN, MAX_STEPS
from swarmd.compose.reading.envfile import parse_as_compose
from swarmd.errors import InvalidArgumentError
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack
from tests.unit.compose.helpers.budget import DOUBLING, MULTIPLYING, WEB, load


def chain(length: int) -> str:
    links = "".join(f"  s{n + 1}: {{extends: s{n}}}\n" for n in range(length))
    return "services:\n  s0: {image: busybox}\n" + links


@pytest.mark.slow
@pytest.mark.parametrize("kind", MULTIPLYING)
def test_small_files_that_expand_without_end_are_refused(kind: str) -> None:
    with pytest.raises(InvalidArgumentError, match=f"more than {MAX_STEPS} values: split it"):
        load(MULTIPLYING[kind])


def test_a_dotenv_of_compose_has_the_limit_of_lines_too() -> None:
    with pytest.raises(InvalidArgumentError, match=r"^\.env:1: the stack expands"):
        parse_as_compose("#\n" * 300_000, {}, name=".env", warn=print)


def test_a_dotenv_whose_values_double_is_refused_at_a_line() -> None:
    with pytest.raises(InvalidArgumentError, match=r"^\.env:\d+: the stack expands"):
        compose.parse_env_file(DOUBLING)


def test_long_chains_are_refused_before_python_runs_out_of_stack() -> None:
    assert len(load({"0.yml": chain(MAX_CHAIN)}).model["services"]) == MAX_CHAIN + 1
    with pytest.raises(InvalidArgumentError, match="shorten the chain"):
        load({"0.yml": chain(500)})
    with pytest.raises(InvalidArgumentError, match="50 files are nested"):
        load({f"{n}.yml": f"include: [{n + 1}.yml]\n" for n in range(500)})


def test_services_that_extend_one_file_pay_for_it_once() -> None:
    common = WEB % "" + f"x-more: [{'a, ' * 5000}]\n"

    def spent(count: int) -> int:
        services = (f"  s{n}: {{extends: {{file: c.yml, service: web}}}}\n" for n in range(count))
        loaded = load({"0.yml": "services:\n" + "".join(services), "c.yml": common})
        return MAX_STEPS - loaded.documents[-1].budget.left

    assert 0 < spent(200) - spent(100) < 5000 < spent(1)


def test_an_endless_file_is_refused(tmp_path: Path) -> None:
    with (tmp_path / "huge").open("wb") as file:
        file.truncate(1 << 36)
    with pytest.raises(InvalidArgumentError, match="more than 64 MiB"):
        files.text(file.name)


def test_an_import_counts_the_aliased_text_of_all_its_files() -> None:
    def imported(count: int) -> None:
        text = f"kind: Other\nlong: &a {'x' * 64_000}\nagain: [{'*a, ' * 30}]\n"
        import_files(Stack("files"), [(f"{n}.yml", text) for n in range(count)])

    imported(2)
    with pytest.raises(InvalidArgumentError, match=r"2\.yml has too many aliases"):
        imported(3)
