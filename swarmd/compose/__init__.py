"""Converts Compose files to service specs.

The package is pure: it takes texts and the API's answers, and returns request bodies for the API.
Callers pass in the variables and the functions that read files, so equal inputs give equal specs.

Its invariant is that a service never silently differs from what its file asks for.  `format.schema`
lists every key, and one that would change a service is converted, reported in a note, or refused.
Each value is read with its `Place`, so a note or an error names the file and the line.  The entry
points are:

    load      (name, text)… → Loaded: one checked and merged model, and notes on what has no effect
    specs     Loaded, stack → StackSpecs: ServiceSpecs, NetworkCreates and the like in Docker's shape
    stack_plan  StackSpecs, what exists → the operations, in order
    render    Loaded → YAML, as `stack config` prints it

A file passes through these modules, in this order:

    reading/       from the text of files to their merged values
    format/        every key, and the shapes of its value
    dialects/      the keys that Compose honours and `docker stack deploy` ignores
    load           runs the steps above for all files
    model          the types of the loaded model
    selection      the services that `swarmd up` is asked for
    convert        the model to the API, with `containers`, `networks` and `payloads`
    generated      secrets whose data the swarm generates, such as random passwords
    api            the types of the API's JSON
    project/       what `swarmd up` adds, so that a project behaves as under Compose
    stack          plans the API calls

The other modules are:

    notes errors   messages for the user
    render         the model to YAML
    check          reports how each key is handled
    data_notes     warns of volumes that would lose their data in a swarm of several nodes
    pin            reads `x-swarmd-swarm`, which limits the swarms that a project is deployed to
    fixed_options  finds changes that cannot be applied to an existing network or volume
    unset_variables  refuses an unset variable that would blank a deployed value
    unstartable    finds invalid paths, with which the engine would refuse to start a container

There are two dialects.  A "stack" is read in that of `docker stack deploy`, and a "project", which
`swarmd up` deploys, in that of `docker compose`.  Both pass through the same code: each `Document`
knows its dialect, and each step that differs checks it.

The CLI imports this package on every `stack deploy`, so it imports only PyYAML and the standard
library.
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
