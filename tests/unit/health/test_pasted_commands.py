"""A node chooses its own host name, which commands to paste have in a comment."""

import re
import subprocess
from pathlib import Path

import pytest

import swarmd
from swarmd.lib.advice import join_commands
from swarmd.lib.printable import one_line
from swarmd.model.storage.writers import advise_removing_containers


@pytest.mark.parametrize("name", ["h1", "a; echo b", "$(echo b)", "a'b", "a\necho b"])
def test_a_host_name_is_inert_in_a_shell_with_or_without_comments(name: str) -> None:
    comment = join_commands(advise_removing_containers(["db"], name)).partition("#")[2]
    for start, output in (("#", ""), ("printf %s", f"on{one_line(name)}")):
        assert subprocess.check_output(["sh", "-c", start + comment], text=True) == output


def test_each_such_comment_quotes_the_name() -> None:
    sources = Path(swarmd.__file__).parent.rglob("*.py")
    assert not [path for path in sources if re.search(r"# on \{(?!quote_word)", path.read_text())]
