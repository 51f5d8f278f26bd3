"""The types of a list's rows and cells."""

from collections.abc import Mapping

#: Maps column names to values.  A value is text, or a boolean for `Self`.
Row = Mapping[str, str | bool]


class LabelsCell(str):
    """A cell of labels, such as `a=1,b=2`.  A template can select one with `{{.Label "a"}}`."""

    __slots__ = ("by_name",)
    by_name: Mapping[str, str]

    def __new__(cls, labels: Mapping[str, str]) -> LabelsCell:
        """Join the labels, sorted by key."""
        cell = super().__new__(cls, ",".join(f"{key}={labels[key]}" for key in sorted(labels)))
        cell.by_name = labels
        return cell
