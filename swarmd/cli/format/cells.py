"""The types of a list's rows and cells."""

from collections.abc import Mapping

#: Column name → value: text, or a truth for `Self`.
Row = Mapping[str, str | bool]


class LabelsCell(str):
    """Labels in a row, `a=1,b=2`; a template may ask for one: `{{.Label "a"}}`."""

    __slots__ = ("by_name",)
    by_name: Mapping[str, str]

    def __new__(cls, labels: Mapping[str, str]) -> "LabelsCell":
        """All of them, sorted."""
        cell = super().__new__(cls, ",".join(f"{key}={labels[key]}" for key in sorted(labels)))
        cell.by_name = labels
        return cell
