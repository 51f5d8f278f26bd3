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

    def render_line(row: Row) -> str:
        """Render a line outside a table, and escape the cells only if it has control characters.

        `json` escapes by itself, and must see the exact cells.  The template may add colours.
        """
        line = template.render(_build_view(row, str))
        # `in_lines` escapes all control characters except line breaks and tabs.
        has_control_characters = in_lines(line) != line
        if has_control_characters:
            return template.render(_build_view(row, escape=in_lines))
        return line

    if not is_table:
        return "".join(f"{render_line(row)}\n" for row in rows)
    lines = [template.render(_build_view(row, one_line)) for row in rows]
    header = template.header({**headings, "Label": Function(_label_heading, ("string",))})
    return table([line.split("\t") for line in (header, *lines)])


def _build_view(row: Row, escape: Callable[[str], str]) -> Struct:
    """Return a row as a template sees it, with each text cell passed through `escape`.

    Otherwise a tab in a host's name would add a column to a table, and a line break would add a
    row.
    """
    fields: dict[str, object] = {
        name: escape(cell) if isinstance(cell, str) else cell for name, cell in row.items()
    }
    labels = row.get("Labels")
    if isinstance(labels, LabelsCell):
        by_name = labels.by_name
        fields["Label"] = Function(lambda name: escape(by_name.get(name, "")), ("string",))
    return Struct("row", fields)


def _label_heading(name: str) -> str:
    """Turn a label's name into a heading: `com.example.disk-kind` gives `disk kind`."""
    return name.rpartition(".")[2].replace("-", " ").replace("_", " ")
