"""Bytes that were good once, and bytes that never were."""

from collections.abc import Callable, Sequence

import msgspec
from hypothesis import strategies as st

#: What decoders like to believe: lengths, ends, the largest numbers.
_TEMPTING = (
    b"\xff\xff\xff\xff",
    b"\0",
    b"\x7f",
    b"\x80",
    b"\xdd\xff\xff\xff\xff",
    b"[",
    b'"',
    b"-1",
    b"9" * 30,
)

_SCALARS = (
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=8)
)

#: Valid JSON that exceeds a float, Python's stack, or UTF-8.
_EXTREMES = st.sampled_from(
    [b"9" * 400, b"1e999", b"[" * 3000 + b"]" * 3000, b'"\xff"', b'"\\ud800"']
).map(msgspec.Raw)


def values(scalars: st.SearchStrategy[object] = _SCALARS) -> st.SearchStrategy[object]:
    """Anything that JSON and msgpack can hold."""
    return st.recursive(
        scalars,
        lambda inner: (
            st.lists(inner, max_size=5) | st.dictionaries(st.text(max_size=6), inner, max_size=4)
        ),
        max_leaves=12,
    )


@st.composite
def damaged(draw: st.DrawFn, samples: Sequence[bytes]) -> bytes:
    """A good one with some edits: parts lost, doubled, changed, or of another."""
    data = draw(st.sampled_from(samples))
    for _ in range(draw(st.integers(0, 4))):
        at = draw(st.integers(0, len(data)))
        to = draw(st.integers(at, min(len(data), at + 40)))
        match draw(st.integers(0, 4)):
            case 0:
                data = data[:at] + data[to:]
            case 1:
                data = data[:to] + data[at:]
            case 2:
                data = data[:at] + draw(st.binary(min_size=1, max_size=4)) + data[at + 1 :]
            case 3:
                data = data[:at] + draw(st.sampled_from(_TEMPTING)) + data[to:]
            case _:
                data = data[:at] + draw(st.sampled_from(samples))[at:]
    return data


def packed(samples: Sequence[bytes]) -> st.SearchStrategy[bytes]:
    """Of a decoder of msgpack."""
    made = values(_SCALARS | st.binary(max_size=20)).map(msgspec.msgpack.encode)
    return damaged(samples) | made | st.binary(max_size=80)


def json(samples: Sequence[bytes]) -> st.SearchStrategy[bytes]:
    """Of a decoder of JSON: also a good one with anything in the place of a part."""
    whole = values().map(msgspec.json.encode)
    parts = [_paths(msgspec.json.decode(sample)) for sample in samples]

    @st.composite
    def changed(draw: st.DrawFn) -> bytes:
        at = draw(st.integers(0, len(samples) - 1))
        path = draw(st.sampled_from(parts[at]))
        new = draw(values() | _EXTREMES)
        return msgspec.json.encode(_with(msgspec.json.decode(samples[at]), path, new))

    return damaged(samples) | changed() | whole


def text(samples: Sequence[bytes], alphabet: str) -> st.SearchStrategy[bytes]:
    """Of a decoder of text."""
    return damaged(samples) | st.text(alphabet, max_size=60).map(str.encode)


Path = tuple[str | int, ...]


def _paths(value: object, path: Path = ()) -> list[Path]:
    children: list[tuple[str | int, object]] = []
    if isinstance(value, dict):
        children = list(value.items())
    elif isinstance(value, list):
        children = list(enumerate(value))
    return [path, *(one for part, child in children for one in _paths(child, (*path, part)))]


def _with(value: object, path: Path, new: object) -> object:
    if not path:
        return new
    held = value if isinstance(value, dict) else dict(enumerate(value))
    held[path[0]] = _with(held[path[0]], path[1:], new)
    return held if isinstance(value, dict) else list(held.values())


Strategy = Callable[[], st.SearchStrategy[bytes]]
