"""Executes a parsed template on data."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from swarmd.lib.gotemplate import tree
from swarmd.lib.gotemplate.errors import CallError, TemplateError
from swarmd.lib.gotemplate.limits import MAX_DEPTH, Budget, Limits
from swarmd.lib.gotemplate.literals import quoted, utf8
from swarmd.lib.gotemplate.values import (
    Function,
    NilPointer,
    Struct,
    is_list,
    is_true,
    type_name,
    weight,
)
from swarmd.lib.gotemplate.verbs import printed


@dataclass(frozen=True, slots=True)
class Program:
    """All that an execution needs beside the data."""

    name: str
    source: str
    templates: Mapping[str, tree.Body]
    functions: Mapping[str, Function]
    needs_keys: bool
    limits: Limits


class _Nothing:
    """No value came through the pipeline, which is not the same as nil."""


_NOTHING: Final = _Nothing()
#: Characters of a template's part that a complaint quotes.
_LONGEST_PART = 500


@dataclass(frozen=True, slots=True)
class _Arguments:
    """What a function or method is given, not yet evaluated but for what was piped to it."""

    dot: object
    operands: tuple[tree.Operand, ...] = ()
    piped: object = _NOTHING

    def __len__(self) -> int:
        return len(self.operands) + (self.piped is not _NOTHING)


class Execution:
    """One execution of a template: its variables, and the current position for errors."""

    def __init__(self, program: Program, parts: list[str], budget: Budget | None = None) -> None:
        self._program = program
        self._parts = parts
        self._budget = budget or Budget(program.limits)
        self._template = program.name
        self._place: tree.Located = tree.Dot(0)
        self._variables: list[tuple[str, object]] = []
        self._depth = 0

    def run(self, data: object) -> None:
        """Render `data` and append the output to the list of parts.  Raises TemplateError."""
        self._variables = [("$", data)]
        try:
            self._body(self._program.templates[self._program.name], data)
        except CallError as error:
            raise self._error(error) from None

    def _error(self, cause: CallError) -> TemplateError:
        """At the last place, in Go's words."""
        before = utf8(self._program.source[: self._place.at])
        line = before.count(b"\n") + 1
        column = len(before) - (before.rfind(b"\n") + 1)
        part = str(self._place)
        shown = part if len(part) <= _LONGEST_PART else part[:_LONGEST_PART] + "…"
        where = f"executing {quoted(self._template)} at <{shown}>: "
        return TemplateError(
            f"{self._program.name}:{line}:{column}", f"{where}{cause}", where + cause.without_data
        )

    def _deeper(self) -> None:
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise CallError(f"exceeded maximum template depth ({MAX_DEPTH})")

    def _write(self, text: str) -> None:
        self._budget.spend(len(text))
        self._parts.append(text)

    # ---- nodes

    def _body(self, nodes: tree.Body, dot: object) -> str:
        """Writes them; a `break` or `continue` that ends the round of a range is given back."""
        self._deeper()
        leave = ""
        for node in nodes:
            self._budget.step()
            leave = self._node(node, dot)
            if leave:
                break
        self._depth -= 1
        return leave

    def _node(self, node: tree.Node, dot: object) -> str:
        match node:
            case str():
                self._write(node)
            case tree.Action():
                value = self._pipeline(node.pipeline, dot)
                if not node.pipeline.variables:
                    self._write("<no value>" if value is None else printed(value))
            case tree.Branches() | tree.Range():
                known = len(self._variables)
                if isinstance(node, tree.Range):
                    leave = self._range(node, dot)
                else:
                    leave = self._branches(node, dot)
                del self._variables[known:]
                return leave
            case tree.Leave():
                return node.keyword
            case tree.Include():
                self._include(node, dot)
        return ""

    def _branches(self, node: tree.Branches, dot: object) -> str:
        for pipeline, body in node.arms:
            value = self._pipeline(pipeline, dot)
            if is_true(value):
                return self._body(body, value if node.is_with else dot)
        return self._body(node.otherwise, dot)

    def _range(self, node: tree.Range, dot: object) -> str:
        self._place = node.pipeline
        value = self._commands(node.pipeline, dot)
        variables = node.pipeline.variables
        known = len(self._variables)
        is_empty = True
        for key, item in self._items(value, len(variables)):
            self._budget.step()
            is_empty = False
            named = (key, item) if len(variables) == 2 else (item,)
            for variable, assigned in zip(variables, named, strict=False):
                self._set(variable, assigned, declares=node.pipeline.declares)
            leave = self._body(node.body, item)
            del self._variables[known:]
            if leave == "break":
                break
        return self._body(node.otherwise, dot) if is_empty else ""

    def _items(self, value: object, variables: int) -> Iterable[tuple[object, object]]:
        if value is None or isinstance(value, NilPointer):
            return ()
        if isinstance(value, Mapping) and not isinstance(value, Struct):
            return sorted(value.items())
        if is_list(value):
            return enumerate(value)
        if isinstance(value, int) and not isinstance(value, bool):
            if variables == 2:
                rest = " to iterate over more than one variable"
                raise CallError("can't use ", str(value), rest)
            return ((number, number) for number in range(value))
        raise CallError("range can't iterate over ", printed(value))

    def _include(self, node: tree.Include, dot: object) -> None:
        """Another template, which sees no variables but `$`."""
        self._place = node
        body = self._program.templates.get(node.name)
        if body is None:
            raise CallError(f"template {quoted(node.name)} not defined")
        data = None if node.pipeline is None else self._pipeline(node.pipeline, dot)
        around = self._template, self._variables
        self._template = node.name
        self._variables = [("$", data)]
        self._body(body, data)
        self._template, self._variables = around

    # ---- pipelines

    def _pipeline(self, pipeline: tree.Pipeline, dot: object) -> object:
        self._place = pipeline
        self._deeper()
        value = self._commands(pipeline, dot)
        self._depth -= 1
        for name in pipeline.variables:
            self._set(name, value, declares=pipeline.declares)
        return value

    def _set(self, name: str, value: object, *, declares: bool) -> None:
        if declares:
            self._variables.append((name, value))
            return
        places = range(len(self._variables) - 1, -1, -1)
        latest = next(place for place in places if self._variables[place][0] == name)
        self._variables[latest] = (name, value)

    def _commands(self, pipeline: tree.Pipeline, dot: object) -> object:
        value: object = _NOTHING
        for command in pipeline.commands:
            self._budget.step()
            value = self._command(command, _Arguments(dot, command.operands[1:], value))
        return value

    def _command(self, command: tree.Command, arguments: _Arguments) -> object:
        first = command.operands[0]
        self._place = first
        match first:
            case tree.Name():
                return self._function(first, arguments, command)
            case tree.Fields(names=(_, *_)):
                return self._fields(first, arguments)
        if len(arguments):
            raise CallError(f"can't give argument to non-function {tree.shown(first)}")
        if isinstance(first, tree.Nil):
            raise CallError("nil is not a command")
        return self._value(first, arguments.dot)

    def _value(self, operand: tree.Operand, dot: object) -> object:
        """An operand without arguments."""
        self._budget.step()
        self._place = operand
        match operand:
            case tree.Dot():
                return dot
            case tree.Nil():
                return None
            case tree.Literal():
                return operand.value
            case tree.Name():
                return self._function(operand, _Arguments(dot), operand)
            case tree.Fields():
                return self._fields(operand, _Arguments(dot))
            case tree.Pipeline():
                return self._pipeline(operand, dot)

    # ---- fields

    def _fields(self, node: tree.Fields, arguments: _Arguments) -> object:
        value = self._holder(node.of, arguments.dot)
        if value is None and node.names:
            if self._program.needs_keys:
                raise CallError(f"nil data; no entry for key {quoted(node.names[0])}")
            return None
        for number, name in enumerate(node.names, 1):
            is_last = number == len(node.names)
            value = self._field(value, name, arguments if is_last else _Arguments(arguments.dot))
            if value is _NOTHING:
                return None
        return value

    def _holder(self, of: str | tree.Operand | None, dot: object) -> object:
        """What the fields are looked up in."""
        if of is None:
            return dot
        if isinstance(of, str):
            return next(value for name, value in reversed(self._variables) if name == of)
        return self._value(of, dot)

    def _field(self, value: object, name: str, arguments: _Arguments) -> object:
        """A member, a method's result, a map's element; _NOTHING if the map has none."""
        if isinstance(value, Mapping) and name in value:
            found = value[name]
            if isinstance(found, Function):
                return self._call(found, name, arguments, self._place)
            if len(arguments):
                is_struct = isinstance(value, Struct)
                why = "has arguments but cannot be invoked as function"
                raise CallError(
                    f"{name} {why if is_struct else 'is not a method but has arguments'}"
                )
            return found
        if isinstance(value, Mapping) and not isinstance(value, Struct):
            if self._program.needs_keys:
                raise CallError(f"map has no entry for key {quoted(name)}")
            return _NOTHING
        if value is None or isinstance(value, NilPointer):
            kind = "interface {}" if value is None else value.type_name
            raise CallError(f"nil pointer evaluating {kind}.{name}")
        raise CallError(f"can't evaluate field {name} in type {type_name(value)}")

    # ---- functions

    def _function(self, node: tree.Name, arguments: _Arguments, place: tree.Located) -> object:
        function = self._program.functions[node.name]
        if node.name in ("and", "or") and len(arguments):
            return self._first(arguments, is_true_wanted=node.name == "or")
        return self._call(function, node.name, arguments, place)

    def _first(self, arguments: _Arguments, *, is_true_wanted: bool) -> object:
        """`and`, `or`: the first value that decides, or the last; those behind are not evaluated."""
        value: object = None
        for operand in arguments.operands:
            value = self._value(operand, arguments.dot)
            if is_true(value) == is_true_wanted:
                return value
        return value if arguments.piped is _NOTHING else arguments.piped

    def _call(
        self, function: Function, name: str, arguments: _Arguments, place: tree.Located
    ) -> object:
        self._check_count(function, name, len(arguments))
        types = (*function.takes, *[function.rest or ""] * len(arguments))
        values = [
            self._argument(operand, type_, arguments.dot)
            for operand, type_ in zip(arguments.operands, types, strict=False)
        ]
        if arguments.piped is not _NOTHING:
            self._place = place.operands[0] if isinstance(place, tree.Command) else place
            values.append(self._fitting(arguments.piped, types[len(values)]))
        try:
            result = function.call(*values)
        except CallError as error:
            self._place = place
            raise error.of(name) from None
        self._budget.spend(weight(result))
        return result

    @staticmethod
    def _check_count(function: Function, name: str, given: int) -> None:
        wanted = len(function.takes)
        if given < wanted or (given > wanted and function.rest is None):
            at_least = "at least " if function.rest else ""
            raise CallError(f"wrong number of args for {name}: want {at_least}{wanted} got {given}")

    def _argument(self, operand: tree.Operand, type_: str, dot: object) -> object:
        value = self._value(operand, dot)
        if type_ == "any":
            self._budget.spend(weight(value))
            return value
        if isinstance(operand, tree.Nil):
            raise CallError(f"cannot assign nil to {type_}")
        if isinstance(operand, tree.Literal) and not _is_of(value, type_):
            expected = "integer" if type_ == "int" else type_
            raise CallError(f"expected {expected}; found {operand}")
        return self._fitting(value, type_)

    def _fitting(self, value: object, type_: str) -> object:
        """The value, if a parameter of this type can take it."""
        if not _is_of(value, type_):
            if value is None:
                raise CallError(f"invalid value; expected {type_}")
            raise CallError(f"wrong type for value; expected {type_}; got {type_name(value)}")
        self._budget.spend(weight(value))
        return value


def _is_of(value: object, type_: str) -> bool:
    return type_ == "any" or type_ == type_name(value)
