import pytest

from swarmd.cli.flags.parse import env_file
from swarmd.compose import Variables, load, parse_env_file
from swarmd.compose.reading.envfile import parse_service_env
from swarmd.errors import InvalidArgumentError
from tests.unit.compose.files import loaded, refusal, service


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("", {}),
        ("A=1\r\nB=2\r\n", {"A": "1", "B": "2"}),
        ("# c\n\n  A=1\n  # end", {"A": "1"}),
        ("export A = two words # c\n", {"A": "two words"}),
        ("A=\nB='x $A'\n", {"A": "", "B": "x $A"}),
        ("A='two\nlines'\nB=1", {"A": "two\nlines", "B": "1"}),
        ('A="x\\ny \\"z\\" \\$A"', {"A": 'x\ny "z" $A'}),
        ("A=1\nB=${A}${C:-d}$HOME", {"A": "1", "B": "1d/root"}),
        ('A=1\nB="<$A>"', {"A": "1", "B": "<1>"}),
        ("A=b#c", {"A": "b#c"}),
        ("HOME\nNONE\nA=1", {"HOME": "/root", "A": "1"}),
        ("A=a=b", {"A": "a=b"}),
        ("A: 'x y'\nB=c:d", {"A": "x y", "B": "c:d"}),
        ("A=ab$1cd\nB=pa$sword$", {"A": "ab$1cd", "B": "pa$sword$"}),
        ('A="$2y$05$abc"\nB=a${b', {"A": "$2y$05$abc", "B": "a${b"}),
    ],
)
def test_a_dot_env_file_is_read(text: str, found: dict[str, str]) -> None:
    assert parse_env_file(text, {"HOME": "/root"}) == found


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("A=1\n=2", "2: no variable name.*NAME=value"),
        ("A='x' y", "1: unexpected text.*NAME=value.*quote"),
        ("A=${B?gone}", "1: required variable B is missing a value: gone$"),
        ("\n\nA B", "3: unexpected text.*NAME=value.*quote"),
    ],
)
def test_a_broken_dot_env_file_is_refused_with_the_line(text: str, problem: str) -> None:
    with pytest.raises(InvalidArgumentError, match=rf"^\.env:{problem}"):
        parse_env_file(text)


def test_what_is_emptied_on_purpose_is_not_filled_by_a_dot_env_file() -> None:
    text = service("environment: {A: '', B: , C: '', D: $D}")
    dotenv = {"A": "a", "B": "b", "D": "d"}
    found = load([("one.yml", text)], Variables({"C": "c"}, lambda: dotenv))
    assert found.model["services"]["web"].get("environment") == {
        "A": "",
        "B": "b",
        "C": "c",  # Docker's rule for the client's own variables
        "D": "d",
    }


FILES = {"a.env": "# c\nA=a\nB='quoted'\nC\nD\nE=\n", "b.env": "A=b\n"}


def _read(path: str) -> str:
    if path not in FILES:
        raise FileNotFoundError(path)
    return FILES[path]


def test_later_env_files_and_then_the_environment_win_and_the_client_fills_gaps() -> None:
    body = """
    env_file: [a.env, b.env]
    environment: {F: own, G: , H: , I: ''}
    """
    found = loaded(
        service(body), environment={"C": "client", "E": "e", "H": "h", "I": "i"}, read_file=_read
    )
    assert found.model["services"]["web"].get("environment") == {
        "A": "b",
        "B": "'quoted'",
        "C": "client",
        "E": "e",
        "F": "own",
        "G": None,
        "H": "h",
        "I": "i",
    }
    assert "env_file" not in found.model["services"]["web"]


def test_an_env_file_that_is_not_required_may_be_missing() -> None:
    found = loaded(service("env_file: [{path: no.env, required: false}, b.env]"), read_file=_read)
    assert found.model["services"]["web"].get("environment") == {"A": "b"}


def test_a_missing_env_file_is_refused_with_its_place() -> None:
    error = refusal(service("env_file: no.env"))
    assert str(error) == "one.yml:4: service web: env_file: no.env cannot be read from here"


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("A B=1", "x.env:1: .*whitespace.*NAME=value"),
        ("\n=1", "x.env:2: no variable name.*NAME=value"),
    ],
)
def test_a_broken_env_file_is_refused_with_both_places(text: str, problem: str) -> None:
    with pytest.raises(
        InvalidArgumentError, match=f"^one.yml:4: service web: env_file: .*{problem}"
    ):
        loaded(service("env_file: x.env"), read_file={"x.env": text}.__getitem__)


def _absent(path: str) -> str:
    raise FileNotFoundError(path)


def _forbidden(path: str) -> str:
    raise PermissionError(13, "Permission denied", path)


def test_a_file_that_cannot_be_read_is_named() -> None:
    with pytest.raises(InvalidArgumentError, match=r"one\.yml:4: service web: .*x\.env not found"):
        loaded(service("env_file: x.env"), read_file=_absent)
    with pytest.raises(InvalidArgumentError, match=r"cannot read x\.env: .*Permission denied"):
        loaded(service("env_file: x.env"), read_file=_forbidden)


@pytest.mark.parametrize("line", ["=hunter2", "PASSWORD hunter2", "hunter2 and more"])
def test_errors_do_not_quote_a_malformed_line(line: str) -> None:
    for read in (
        lambda: parse_env_file(line),
        lambda: parse_service_env(line, "x.env"),
        lambda: env_file(line, "x.env", {}),
    ):
        with pytest.raises(InvalidArgumentError, match="1: ") as caught:
            read()
        assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("line", ["A = 1", "export A=1", "A: 1"])
def test_an_env_file_that_only_compose_accepts_is_read_by_its_rules(line: str) -> None:
    read = {"x.env": f'{line}\nB="$A $C" # why\n'}.__getitem__
    found = loaded(service("env_file: x.env"), environment={"C": "c"}, read_file=read)
    assert found.model["services"]["web"].get("environment") == {"A": "1", "B": "1 c"}
    with pytest.raises(InvalidArgumentError, match="contains whitespace"):
        loaded(service("env_file: [{path: x.env, format: raw}]"), read_file=read)


@pytest.mark.parametrize(
    ("repeated", "once"),
    [
        ("environment: [A=1, A=2, A=1]", "environment: [A=1]"),
        ("labels: [a=1, a=1]", "labels: [a=1]"),
        ("cap_add: [A, B, A]", "cap_add: [A, B]"),
    ],
)
def test_repeated_entries_count_once_and_the_last_value_wins(repeated: str, once: str) -> None:
    assert loaded(service(repeated)).model == loaded(service(once)).model
