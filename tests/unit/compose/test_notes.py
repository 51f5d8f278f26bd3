"""Notes that say the same are one, with all their places."""

from swarmd.compose.notes import merge_notes
from tests.unit.compose.files import loaded


def test_a_key_is_noted_once_for_all_services_and_files() -> None:
    first = """
        services:
          a: {image: x, cpu_rt_period: 1}
          b: {image: x, cpu_rt_period: 1, mem_swappiness: 1}
    """
    notes = merge_notes(loaded(first, "services: {c: {image: x, cpu_rt_period: 1}}").notes)
    why = "(unsupported): services of a swarm cannot set it"
    assert list(map(str, notes)) == [
        f"one.yml:3, 4, two.yml:1: services a, b, c: cpu_rt_period {why}",
        f"one.yml:4: service b: mem_swappiness {why}",
    ]


def test_a_note_on_many_services_stays_short() -> None:
    text = "services:\n" + "".join(f"  s{number}: {{image: a$TAG}}\n" for number in range(9))
    (note,) = merge_notes(loaded(text).notes)
    assert note.describe().startswith(
        "one.yml:2, 3, 4, 5, 6 and 4 more: services s0, s1, s2, s3, s4 and 4 more: image: variable"
    )
