"""The headings and examples of `--help`, checked against the commands themselves."""

import re
import shlex
import subprocess
import sys
from fnmatch import fnmatch

import click
import pytest

from swarmd.cli.command import Command
from swarmd.cli.flags.settings import setting_labels
from swarmd.cli.help.examples import EXAMPLES
from swarmd.cli.help.headings import COMMAND_HEADINGS, OPTION_HEADINGS
from swarmd.cli.help.overlaps import OVERLAPS
from swarmd.cli.help.page import DURATION_NOTE, group_commands, group_options, list_examples
from swarmd.cli.main import root
from swarmd.model.settings import check_settings
from tests.guide import GUIDE
from tests.unit.cli.helpers.help import list_subcommands, walk

MAX_ENTRIES_WITHOUT_HEADING = 16
#: These can lose data or the quorum.
WITHOUT_EXAMPLE = {
    "down", "restore", "swarm leave", "node drain", "node reboot", "node rm", "volume restore",
    "volume rm",
}  # fmt: skip


def list_flags(ctx):
    shown = (param for param in ctx.command.get_params(ctx) if not param.hidden)
    return [max(param.opts, key=len).lstrip("-") for param in shown]


@pytest.fixture(scope="module")
def contexts():
    return dict(walk(click.Context(root, info_name="swarmd")))


@pytest.mark.parametrize(
    ("path", "example"), [(path, line) for path, lines in EXAMPLES.items() for line in lines]
)
def test_an_example_is_shown_and_parses(cli, monkeypatch, path, example):
    assert example.startswith(f"swarmd {path}")
    assert f"\n  $ {example}\n" in cli(*path.split(), "--help").out
    parsed = []
    monkeypatch.setattr(Command, "invoke", lambda _, ctx: parsed.append(ctx.params))
    assert cli(*shlex.split(re.split(" [<>] ", example)[0])[1:]) == (0, "", "")
    (flags,) = parsed
    if (noun := path.partition(" ")[0]) in ("service", "swarm"):
        check_settings(setting_labels(noun, flags), noun)


def test_a_command_with_three_flags_has_an_example(contexts):
    lacking = {
        path
        for path, ctx in contexts.items()
        if len(ctx.command.params) >= 3 and not list_examples(ctx)
    }
    assert lacking <= WITHOUT_EXAMPLE


def test_help_lists_each_command_and_flag_once(contexts):
    for path, ctx in contexts.items():
        sections = re.findall(r"(?m)^(?!Examples)\w[\w ]*:\n((?:  .*\n)+)", ctx.get_help() + "\n")
        shown = re.findall(r"(?m)^  (?!swarmd )(?:-\w, )?-*(\w[\w-]*)", "".join(sections))
        assert sorted(shown) == sorted([*list_subcommands(ctx), *list_flags(ctx)]), path


@pytest.mark.parametrize("heading", OVERLAPS)
def test_overlapping_commands_exist_and_name_each_other(cli, contexts, heading):
    uses = OVERLAPS[heading]
    rows = "".join(f"swarmd {words} {use}" for words, use in uses.items())
    for words, use in uses.items():
        path = words.partition(" --")[0]
        assert path in contexts
        for flag in re.findall(r" --([\w-]+)", f"{words} {use}"):
            assert flag in list_flags(contexts[path])
        shown = cli(*path.split(), "--help").out
        assert re.sub(r"\s", "", f"{heading}:{rows}") in re.sub(r"\s", "", shown)


def test_a_long_list_has_headings(contexts):
    for path, ctx in contexts.items():
        groups = group_options(ctx) | group_commands(ctx, list_subcommands(ctx))
        for heading in ("Options", "Other options", "Commands", "Other commands"):
            assert len(groups.get(heading, ())) <= MAX_ENTRIES_WITHOUT_HEADING, path


@pytest.mark.parametrize(
    ("table", "list_names"), [(COMMAND_HEADINGS, list_subcommands), (OPTION_HEADINGS, list_flags)]
)
def test_headings_name_only_what_exists(contexts, table, list_names):
    for headings in table.values():
        sharing = [contexts[path] for path in table if table[path] is headings]
        names = [name for ctx in sharing for name in list_names(ctx)]
        for pattern in " ".join(headings.values()).split():
            assert any(fnmatch(name, pattern) for name in names), pattern


@pytest.mark.parametrize(
    ("path", "entries"),
    [("", "up status"), ("service create", "--name --publish"), ("service update", "--image")],
)
def test_the_common_entries_are_on_the_first_screen(cli, path, entries):
    screen = cli(*path.split(), "--help").out.splitlines()[:24]
    for entry in entries.split():
        assert any(re.match(rf"  (-\w, )?{entry} ", line) for line in screen), entry


def test_an_alias_has_the_examples_of_its_command(cli):
    assert EXAMPLES["stack deploy"][0] in cli("stack", "up", "--help").out


def test_every_duration_has_the_same_metavar(contexts):
    for path, ctx in contexts.items():
        for names, text in filter(
            None, (param.get_help_record(ctx) for param in ctx.command.params)
        ):
            if re.search(r'\((default )?"?(\d+[smhd])+"?\)', text):
                assert names.endswith(" DURATION"), (path, names)
                assert DURATION_NOTE in ctx.get_help()


@pytest.mark.parametrize(
    ("args", "unneeded"),
    [
        ("--help", ("swarmd.cli.commands", "swarmd.model")),
        ("up --help", ("swarmd.compose", "swarmd.deploy.planner", "msgspec", "yaml")),
        ("service ls", ("swarmd.cli.help", "swarmd.model.containers.container_options")),
    ],
)
def test_help_and_commands_do_not_import_each_other(cli, args, unneeded):
    cli.answers({"GET /services": []})
    code = "import sys, swarmd.cli.main as m; assert not m.run(sys.argv[1:]); print(*sys.modules)"
    argv = [sys.executable, "-c", code, "-H", cli.canned.host, *args.split()]
    modules = subprocess.check_output(argv, text=True).splitlines()[-1].split()
    assert [name for name in modules if name.startswith(unneeded)] == []


@pytest.mark.parametrize(
    "page",
    [GUIDE.parents[1] / "README.md", *sorted(GUIDE.glob("*.md"))],
    ids=lambda page: page.name,
)
def test_the_commands_of_the_guide_parse_also_those_in_its_sentences(cli, monkeypatch, page):
    monkeypatch.setattr(Command, "invoke", lambda *_: None)
    # This one would replace pytest's process by docker.
    monkeypatch.setattr("swarmd.cli.commands.docker_cli.Passed.invoke", lambda *_: None)
    commands = re.findall(r"(?m)(?:`|^    (?:\$ |host\d# )?)swarmd ([^`\n]+)", page.read_text())
    assert commands
    for command in commands:
        assert cli(*shlex.split(re.sub(r" > [\w.]+$", "", command), comments=True)).code == 0, (
            command
        )
