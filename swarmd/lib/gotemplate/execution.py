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
#: The most characters of the template's source that an error quotes.
_MAX_QUOTED_CHARS = 500


@dataclass(frozen=True, slots=True)
class _Arguments:
    """The arguments of a function or method.  Only the piped value is already evaluated."""

    dot: object
    operands: tuple[tree.Operand, ...] = ()
    piped: object = _NOTHING

    def __len__(self) -> int:
        piped_count = 0 if self.piped is _NOTHING else 1
        return len(self.operands) + piped_count


class Execution:
    """One execution of a template: its variables, and the current position for errors."""

    def __init__(self, program: Program, parts: list[str], budget: Budget | None = None) -> None:
        self._program = program
        self._parts = parts
        self._budget = budget or Budget(program.limits)
        self._template = program.name
        self._current_node: tree.Located = tree.Dot(0)
        self._variables: list[tuple[str, object]] = []
        self._depth = 0

    def run(self, data: object) -> None:
        """Render `data` and append the output to the list of parts.  Raises TemplateError."""
        self._variables = [("$", data)]
        try:
            self._run_body(self._program.templates[self._program.name], data)
        except CallError as error:
            raise self._locate_error(error) from None

    def _locate_error(self, cause: CallError) -> TemplateError:
        """Return the error with the current position, in Go's words."""
        before = utf8(self._program.source[: self._current_node.at])
        line = before.count(b"\n") + 1
        column = len(before) - (before.rfind(b"\n") + 1)
        part = str(self._current_node)
        shown = part if len(part) <= _MAX_QUOTED_CHARS else part[:_MAX_QUOTED_CHARS] + "…"
        where = f"executing {quoted(self._template)} at <{shown}>: "
        return TemplateError(
            f"{self._program.name}:{line}:{column}", f"{where}{cause}", where + cause.without_data
        )

    def _descend(self) -> None:
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise CallError(f"exceeded maximum template depth ({MAX_DEPTH})")

    def _write(self, text: str) -> None:
        self._budget.spend(len(text))
        self._parts.append(text)

    # ---- nodes

    def _run_body(self, nodes: tree.Body, dot: object) -> str:
        """Execute the nodes.

        Return "break" or "continue" if one of those ended them, or else "".
        """
        self._descend()
        loop_keyword = ""
        for node in nodes:
            self._budget.step()
            loop_keyword = self._run_node(node, dot)
            if loop_keyword:
                break
        self._depth -= 1
        return loop_keyword

    def _run_node(self, node: tree.Node, dot: object) -> str:
        match node:
            case str():
                self._write(node)
            case tree.Action():
                value = self._eval_pipeline(node.pipeline, dot)
                if not node.pipeline.variables:
                    self._write("<no value>" if value is None else printed(value))
            case tree.Branches() | tree.Range():
                outer_variable_count = len(self._variables)
                if isinstance(node, tree.Range):
                    loop_keyword = self._run_range(node, dot)
                else:
                    loop_keyword = self._run_branches(node, dot)
                del self._variables[outer_variable_count:]
                return loop_keyword
            case tree.Leave():
                return node.keyword
            case tree.Include():
                self._run_include(node, dot)
        return ""

    def _run_branches(self, node: tree.Branches, dot: object) -> str:
        for pipeline, body in node.arms:
            value = self._eval_pipeline(pipeline, dot)
            if is_true(value):
                return self._run_body(body, value if node.is_with else dot)
        return self._run_body(node.otherwise, dot)

    def _run_range(self, node: tree.Range, dot: object) -> str:
        self._current_node = node.pipeline
        value = self._eval_commands(node.pipeline, dot)
        variables = node.pipeline.variables
        outer_variable_count = len(self._variables)
        is_empty = True
        for key, item in self._list_items(value, len(variables)):
            self._budget.step()
            is_empty = False
            loop_values = (key, item) if len(variables) == 2 else (item,)
            for variable, assigned in zip(variables, loop_values, strict=False):
                self._set_variable(variable, assigned, declares=node.pipeline.declares)
            loop_keyword = self._run_body(node.body, item)
            del self._variables[outer_variable_count:]
            if loop_keyword == "break":
                break
        return self._run_body(node.otherwise, dot) if is_empty else ""

    def _list_items(self, value: object, variable_count: int) -> Iterable[tuple[object, object]]:
        if value is None or isinstance(value, NilPointer):
            return ()
        if isinstance(value, Mapping) and not isinstance(value, Struct):
            return sorted(value.items())
        if is_list(value):
            return enumerate(value)
        if isinstance(value, int) and not isinstance(value, bool):
            if variable_count == 2:
                rest = " to iterate over more than one variable"
                raise CallError("can't use ", str(value), rest)
            return ((number, number) for number in range(value))
        raise CallError("range can't iterate over ", printed(value))

    def _run_include(self, node: tree.Include, dot: object) -> None:
        """Execute another template, which sees no variable except `$`."""
        self._current_node = node
        body = self._program.templates.get(node.name)
        if body is None:
            raise CallError(f"template {quoted(node.name)} not defined")
        data = None if node.pipeline is None else self._eval_pipeline(node.pipeline, dot)
        outer_template = self._template
        outer_variables = self._variables
        self._template = node.name
        self._variables = [("$", data)]
        self._run_body(body, data)
        self._template = outer_template
        self._variables = outer_variables

    # ---- pipelines

    def _eval_pipeline(self, pipeline: tree.Pipeline, dot: object) -> object:
        self._current_node = pipeline
        self._descend()
        value = self._eval_commands(pipeline, dot)
        self._depth -= 1
        for name in pipeline.variables:
            self._set_variable(name, value, declares=pipeline.declares)
        return value

    def _set_variable(self, name: str, value: object, *, declares: bool) -> None:
        if declares:
            self._variables.append((name, value))
            return
        indexes = range(len(self._variables) - 1, -1, -1)
        latest = next(index for index in indexes if self._variables[index][0] == name)
        self._variables[latest] = (name, value)

    def _eval_commands(self, pipeline: tree.Pipeline, dot: object) -> object:
        value: object = _NOTHING
        for command in pipeline.commands:
            self._budget.step()
            value = self._eval_command(command, _Arguments(dot, command.operands[1:], value))
        return value

    def _eval_command(self, command: tree.Command, arguments: _Arguments) -> object:
        first = command.operands[0]
        self._current_node = first
        match first:
            case tree.Name():
                return self._eval_function(first, arguments, command)
            case tree.Fields(names=(_, *_)):
                return self._eval_fields(first, arguments)
        if len(arguments):
            raise CallError(f"can't give argument to non-function {tree.shown(first)}")
        if isinstance(first, tree.Nil):
            raise CallError("nil is not a command")
        return self._eval_operand(first, arguments.dot)

    def _eval_operand(self, operand: tree.Operand, dot: object) -> object:
        """Evaluate an operand without arguments."""
        self._budget.step()
        self._current_node = operand
        match operand:
            case tree.Dot():
                return dot
            case tree.Nil():
                return None
            case tree.Literal():
                return operand.value
            case tree.Name():
                return self._eval_function(operand, _Arguments(dot), operand)
            case tree.Fields():
                return self._eval_fields(operand, _Arguments(dot))
            case tree.Pipeline():
                return self._eval_pipeline(operand, dot)

    # ---- fields

    def _eval_fields(self, node: tree.Fields, arguments: _Arguments) -> object:
        value = self._eval_receiver(node.of, arguments.dot)
        if value is None and node.names:
            if self._program.needs_keys:
                raise CallError(f"nil data; no entry for key {quoted(node.names[0])}")
            return None
        for number, name in enumerate(node.names, 1):
            is_last = number == len(node.names)
            value = self._eval_field(
                value, name, arguments if is_last else _Arguments(arguments.dot)
            )
            if value is _NOTHING:
                return None
        return value

    def _eval_receiver(self, of: str | tree.Operand | None, dot: object) -> object:
        """Return the value in which the fields are looked up."""
        if of is None:
            return dot
        if isinstance(of, str):
            return next(value for name, value in reversed(self._variables) if name == of)
        return self._eval_operand(of, dot)

    def _eval_field(self, value: object, name: str, arguments: _Arguments) -> object:
        """Return a field, a method's result or a map's element, or _NOTHING if the map lacks it."""
        if isinstance(value, Mapping) and name in value:
            member = value[name]
            if isinstance(member, Function):
                return self._call(member, name, arguments, self._current_node)
            if len(arguments):
                if isinstance(value, Struct):
                    raise CallError(f"{name} has arguments but cannot be invoked as function")
                raise CallError(f"{name} is not a method but has arguments")
            return member
        if isinstance(value, Mapping) and not isinstance(value, Struct):
            if self._program.needs_keys:
                raise CallError(f"map has no entry for key {quoted(name)}")
            return _NOTHING
        if value is None or isinstance(value, NilPointer):
            kind = "interface {}" if value is None else value.type_name
            raise CallError(f"nil pointer evaluating {kind}.{name}")
        raise CallError(f"can't evaluate field {name} in type {type_name(value)}")

    # ---- functions

    def _eval_function(self, node: tree.Name, arguments: _Arguments, place: tree.Located) -> object:
        function = self._program.functions[node.name]
        if node.name in ("and", "or") and len(arguments):
            return self._short_circuit(arguments, is_true_wanted=node.name == "or")
        return self._call(function, node.name, arguments, place)

    def _short_circuit(self, arguments: _Arguments, *, is_true_wanted: bool) -> object:
        """Evaluate `and` or `or`: return the first value that decides, or else the last.

        The arguments after the deciding one are not evaluated.
        """
        value: object = None
        for operand in arguments.operands:
            value = self._eval_operand(operand, arguments.dot)
            if is_true(value) == is_true_wanted:
                return value
        return value if arguments.piped is _NOTHING else arguments.piped

    def _call(
        self, function: Function, name: str, arguments: _Arguments, place: tree.Located
    ) -> object:
        self._check_count(function, name, len(arguments))
        # The parameters after those in `takes` all have the type `rest`.
        types = (*function.takes, *[function.rest or ""] * len(arguments))
        values = [
            self._eval_argument(operand, type_, arguments.dot)
            for operand, type_ in zip(arguments.operands, types, strict=False)
        ]
        if arguments.piped is not _NOTHING:
            self._current_node = place.operands[0] if isinstance(place, tree.Command) else place
            values.append(self._check_type(arguments.piped, types[len(values)]))
        try:
            result = function.call(*values)
        except CallError as error:
            self._current_node = place
            raise error.of(name) from None
        self._budget.spend(weight(result))
        return result

    @staticmethod
    def _check_count(function: Function, name: str, given: int) -> None:
        required = len(function.takes)
        if given < required or (given > required and function.rest is None):
            at_least = "at least " if function.rest else ""
            raise CallError(
                f"wrong number of args for {name}: want {at_least}{required} got {given}"
            )

    def _eval_argument(self, operand: tree.Operand, type_: str, dot: object) -> object:
        value = self._eval_operand(operand, dot)
        if type_ == "any":
            self._budget.spend(weight(value))
            return value
        if isinstance(operand, tree.Nil):
            raise CallError(f"cannot assign nil to {type_}")
        if isinstance(operand, tree.Literal) and not _has_type(value, type_):
            expected = "integer" if type_ == "int" else type_
            raise CallError(f"expected {expected}; found {operand}")
        return self._check_type(value, type_)

    def _check_type(self, value: object, type_: str) -> object:
        """Return the value if a parameter of this type can take it.  Raises CallError otherwise."""
        if not _has_type(value, type_):
            if value is None:
                raise CallError(f"invalid value; expected {type_}")
            raise CallError(f"wrong type for value; expected {type_}; got {type_name(value)}")
        self._budget.spend(weight(value))
        return value


def _has_type(value: object, type_: str) -> bool:
    return type_ == "any" or type_ == type_name(value)
