"""Compose files to service specs.  Pure: text and answers of the API in, bodies for the API out.

    load      (name, text)… → Loaded: one checked and merged model, and notes on what has no effect
    specs     Loaded, stack → StackSpecs: ServiceSpecs, NetworkCreates and the like in Docker's shape
    stack_plan  StackSpecs, what exists → the operations, in order
    render    Loaded → YAML, as `stack config` prints it

Inside, in the order in which a file goes through them:

    reading/       from the text of files to their merged values
    format/        every key, and the shapes of its value
    dialects/      the keys that Compose honours and `docker stack deploy` ignores
    load           the whole way, for all files
    model          the types of the outcome
    selection      the services that `swarmd up` is asked for
    convert        the model to the API, with `containers`, `networks` and `payloads`
    generated      secrets whose data the swarm makes
    api            the types of the API's JSON
    project/       what `swarmd up` adds, so that a project behaves as under Compose
    stack          the plan

Beside that way:

    notes errors   messages for the user
    render         the model to YAML
    check          reports how each key is handled
    data_notes     volumes that lose data in a swarm
    pin            the swarms that a project may go to
    fixed_options  changes that a network or a volume cannot take once it exists
    unstartable    paths with which no engine starts a container

There are two dialects, and one way through.  Each `Document` knows whether it means what it means
to `docker stack deploy` or to `docker compose`, and each step that differs asks it.

The CLI imports this on every `stack deploy`, so it imports PyYAML and the standard library only.
"""

from swarmd.compose.convert import StackSpecs, specs
from swarmd.compose.errors import ComposeError, NotYetError
from swarmd.compose.load import Loaded, load, within_grants
from swarmd.compose.notes import Note, Severity
from swarmd.compose.payloads import StackPayloads
from swarmd.compose.reading.envfile import parse_env_file
from swarmd.compose.reading.variables import Variables
from swarmd.compose.stack import (
    CreateNetwork,
    CreatePayload,
    CreateService,
    Existing,
    Operation,
    RemoveService,
    UpdatePayload,
    UpdateService,
    stack_plan,
)

__all__ = [
    "ComposeError",
    "CreateNetwork",
    "CreatePayload",
    "CreateService",
    "Existing",
    "Loaded",
    "NotYetError",
    "Note",
    "Operation",
    "RemoveService",
    "Severity",
    "StackPayloads",
    "StackSpecs",
    "UpdatePayload",
    "UpdateService",
    "Variables",
    "load",
    "parse_env_file",
    "specs",
    "stack_plan",
    "within_grants",
]
