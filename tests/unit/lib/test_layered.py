"""A layered table behaves like a copied dict."""

import random

import pytest

from swarmd.lib import layered
from swarmd.lib.layered import Layered, Members, changed_keys, edited, fork


@pytest.mark.parametrize("seed", range(10))
def test_every_fork_has_the_content_and_order_of_a_copied_dict(seed, monkeypatch):
    monkeypatch.setattr(layered, "PLAIN_SIZE", 8)
    monkeypatch.setattr(layered, "LAYER_SIZE", 12)
    chance = random.Random(seed)
    keys = range(20)
    versions = [(dict.fromkeys(keys, 0), dict.fromkeys(keys, 0))]
    for number in range(200):
        source, content = chance.choice(versions[-3:])
        table = fork(source)
        expected = dict(content)
        for key in chance.choices(keys, k=4):
            if chance.random() < 0.4:
                assert table.pop(key, None) == expected.pop(key, None)
            else:
                table[key] = expected[key] = number
        assert len(table) == len(expected)
        assert [(k in table, table.get(k)) for k in keys] == [
            (k in expected, expected.get(k)) for k in keys
        ]
        if chance.random() < 0.1:
            assert list(table.values()) == list(expected.values())
        versions.append((table, expected))
    assert any(isinstance(table, Layered) for table, _ in versions)
    for table, expected in versions:
        assert list(table.items()) == list(expected.items())


@pytest.mark.parametrize("seed", range(10))
def test_edited_tables_and_sets_differ_as_plain_ones_do(seed, monkeypatch):
    monkeypatch.setattr(layered, "COMPARED_SIZE", 4)
    monkeypatch.setattr(layered, "LAYER_SIZE", 12)
    chance = random.Random(seed)
    keys = range(20)
    versions = [({}, Members(), {})]
    for _ in range(200):
        table, members, content = chance.choice(versions[-3:])
        gone = chance.choices(keys, k=chance.randrange(3))
        come = {
            key: chance.choice((None, 1)) for key in chance.choices(keys, k=chance.randrange(4))
        }
        expected = {key: value for key, value in content.items() if key not in gone} | come
        new = edited(table, gone, come)
        more = members.edited(gone, come)
        assert (new is table) == (expected == content)
        other, others, theirs = chance.choice(versions[-5:])
        differing = {key for key, _ in theirs.items() ^ expected.items()}
        assert sorted(changed_keys(other, new)) == sorted(differing)
        assert (new == other, more == others) == (not differing, theirs.keys() == expected.keys())
        assert (
            set(more - others) == set(more - frozenset(theirs)) == expected.keys() - theirs.keys()
        )
        assert frozenset(theirs) - more == theirs.keys() - expected.keys()
        versions.append((new, more, expected))
    assert any(isinstance(table, Layered) for table, _, _ in versions)
    for table, members, expected in versions:
        assert (dict(table), set(members)) == (expected, set(expected))


def test_a_large_table_that_is_written_in_batches_is_seldom_copied_whole():
    table = fork(dict.fromkeys(range(50_000)))
    merges = 0
    for batch in range(60):
        base = table.layers[0]
        table = fork(table)
        merges += table.layers[0] is not base
        table.update(dict.fromkeys(range(300 * batch, 300 * batch + 300), batch))
    assert 1 <= merges <= 4
