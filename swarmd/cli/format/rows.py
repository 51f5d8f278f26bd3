"""Renders each row of a list with one template.  Pure."""

from collections.abc import Callable, Mapping, Sequence

from swarmd.cli.format.cells import LabelsCell, Row
from swarmd.cli.format.tables import table
from swarmd.cli.format.template import parse
from swarmd.lib.gotemplate.values import Function, Struct
from swarmd.lib.printable import in_lines, one_line


def rendered(
    rows: Sequence[Row], headings: Mapping[str, str], source: str, *, is_table: bool
) -> str:
    """Render a line for each row.

    With `is_table`, add headings and align the tab-separated columns.

    Raises:
        TemplateError: the template `source` cannot be parsed or rendered.
    """
    template = parse(source)

    def free_line(row: Row) -> str:
        """`json` escapes by itself, and must see the exact cells.  The template may add colours."""
        line = template.render(_seen(row, str))
        return line if in_lines(line) == line else template.render(_seen(row, in_lines))

    if not is_table:
        return "".join(f"{free_line(row)}\n" for row in rows)
    lines = [template.render(_seen(row, one_line)) for row in rows]
    header = template.header({**headings, "Label": Function(_label_heading, ("string",))})
    return table([line.split("\t") for line in (header, *lines)])


def _seen(row: Row, in_place: Callable[[str], str]) -> Struct:
    """A row as a template sees it.

    In a table a tab in a host's name would be a column more, a line break in a task's error a row.
    """
    seen: dict[str, object] = {
        name: in_place(cell) if isinstance(cell, str) else cell for name, cell in row.items()
    }
    labels = row.get("Labels")
    if isinstance(labels, LabelsCell):
        by_name = labels.by_name
        seen["Label"] = Function(lambda name: in_place(by_name.get(name, "")), ("string",))
    return Struct("row", seen)


def _label_heading(name: str) -> str:
    """`com.example.disk-kind` → `disk kind`."""
    return name.rpartition(".")[2].replace("-", " ").replace("_", " ")
