"""What the nodes of earlier versions sent each other still decodes to the same values."""

import base64
import json
import lzma
from functools import cache
from pkgutil import resolve_name

import pytest

from swarmd.peers import methods
from swarmd.raft import messages as raft_messages
from swarmd.raft.interface import RaftConfig
from tests.real.message_tap import describe
from tests.real.versions import LATEST, MESSAGES, RECORDED
from tests.unit.daemon.helpers.earlier_state import changed

VERSIONS = [folder for folder in RECORDED if (folder / MESSAGES).exists()]
#: A decoder or a type by the name that a recording has for it → its present name.
RENAMED: dict[str, str] = {}
#: The fields that nothing reads any more, and that a decoder skips.
RETIRED = (".RemoteVolumes: ", ".EngineLostAt: ", ".IsReturning: ")
RAFT = "swarmd.raft.messages:decode"
DECODERS = (
    "swarmd.net.rpc:decode_question",
    "swarmd.net.rpc:decode_answer",
    "swarmd.wire.packed:unpack",
    "swarmd.gossip.wire:unpack",
    RAFT,
    "swarmd.store.entry:decode",
)
each_version = pytest.mark.parametrize("version", VERSIONS, ids=lambda folder: folder.name)


@cache
def load(version):
    """The messages of all of the version's swarms."""
    files = sorted(version.rglob(MESSAGES))
    return [message for file in files for message in json.loads(lzma.decompress(file.read_bytes()))]


def resolve(name):
    if isinstance(name, list):
        origin, *arguments = map(resolve, name)
        return origin[tuple(arguments)]
    try:
        return resolve_name(RENAMED.get(name, name))
    except ImportError, AttributeError:
        pytest.fail(f"{name} is gone: give it a row in RENAMED")


def decode(message):
    types = [resolve(message["type"])] if message["type"] else []
    return resolve(message["decoder"])(base64.b64decode(message["bytes"]), *types)


@each_version
@pytest.mark.parametrize("decoder", DECODERS)
def test_each_message_means_what_it_meant(version, decoder):
    messages = [message for message in load(version) if message["decoder"] == decoder]
    differences = {
        f"{message['call']} {message['type']}{difference}"
        for message in messages
        for difference in changed(message["value"], describe(decode(message)))
        if not any(field in difference for field in RETIRED)
    }
    assert messages
    assert differences == set()


@each_version
def test_a_follower_accepts_the_entries_of_an_earlier_leader(version):
    messages = [decode(message) for message in load(version) if message["decoder"] == RAFT]
    appends = [message for message in messages if isinstance(message, raft_messages.Append)]
    limit = RaftConfig().max_command_bytes
    entries = [raft_messages.decode_entries(append, limit) for append in appends]
    assert None not in entries
    assert any(entries)


def test_the_latest_release_has_the_calls_that_a_swarm_lives_by():
    requests = (methods.JOIN, methods.SESSION, methods.REPORT, methods.REPORT_STAMPS)
    answers = (methods.SESSION, methods.ASSIGNMENTS, methods.ORDER, methods.VOLUMES)
    planes = (methods.DATA_PLANE, methods.RESUME_PLANE)
    calls = {message["call"] for message in load(LATEST)}
    assert {f"{method} request" for method in requests} <= calls
    assert {f"{method} answer" for method in (*answers, *planes)} <= calls
