"""Compose files to service specs.  Pure: text and answers of the API in, bodies for the API out.

    load      (name, text)… → Loaded: one checked and merged model, and notes on what has no effect
    specs     Loaded, stack → StackSpecs: ServiceSpecs, NetworkCreates and the like in Docker's shape
    stack_plan  StackSpecs, what exists → the operations, in order
    render    Loaded → YAML, as `stack config` prints it

Inside, in the order in which a file goes through them:

    pasted        tabs and odd spaces, made YAML again      syntax        explains YAML errors
    document      YAML as Compose reads it, with lines      interpolate   $VARIABLES
    schema        the format: every key and its shape       shapes        readers of one value
    ports mounts  short syntaxes                            paths         from `~`, from a folder
    resources     networks, volumes: names, external        envfile       .env and env_file
    variables     the client's, and those of a .env         profiles      services on request
    folder        other files, by their paths               reader        all of that, for a file
    merge         file over file                            include       and what files include
    load          the whole way, for all files
    translation   keys that Docker ignores                  relations     depends_on, sharing
    host_access   privileged, devices, gpus                 legacy        keys of version 2
    model         the types of the outcome                  notes errors  messages for the user
    containers networks payloads convert                    the model to the API
    generated     secrets whose data the swarm makes        api           the types of the API's JSON
    notyet        valid keys that are not supported yet
    stack         the plan                                  render        the model to YAML
    check         reports how each key is handled           budget        limits a whole load
    data_notes    volumes that lose data in a swarm         build         `build` in one form
    single_host   keys that only Compose's dialect honours  differences   of the two, for a file
    project       what `swarmd up` adds, so that a project behaves as under Compose
    selection     the services that `swarmd up` is asked for
    pin           the swarms that a project may go to
    json_schema   what a shape accepts, as JSON Schema      editor_schema that of a whole file
    fixed_options changes that a network or a volume cannot take once it exists
    unstartable   paths with which no engine starts a container

There are two dialects, and one way through.  Each `Document` knows whether it means what it means
to `docker stack deploy` or to `docker compose`, and each step that differs asks it.

The CLI imports this on every `stack deploy`, so it imports PyYAML and the standard library only.
"""

from swarmd.compose.convert import StackSpecs, specs
from swarmd.compose.envfile import parse_env_file
from swarmd.compose.errors import ComposeError, NotYetError
from swarmd.compose.load import Loaded, load, within_grants
from swarmd.compose.notes import Note, Severity
from swarmd.compose.payloads import StackPayloads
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
from swarmd.compose.variables import Variables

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
