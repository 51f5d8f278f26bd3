"""A condition is written as an `if`, and a line assigns one value."""

import ast
import re

from tests.house.tree import files, name_of, parsed

_BOOLEAN = re.compile(r"not .*|bool\([^+]*\)|([\w.]+\.)?_?(is|has)_\w+")


def hides_condition(node: ast.AST) -> bool:
    match node:
        case ast.For() | ast.AsyncFor() | ast.comprehension():
            return isinstance(node.iter, ast.IfExp)
        case ast.BinOp(op=ast.Mult()):
            return any(
                isinstance(factor, ast.Compare) or _BOOLEAN.fullmatch(ast.unparse(factor))
                for factor in (node.left, node.right)
            )
    return False


def test_no_loop_runs_over_a_conditional_and_nothing_is_multiplied_by_a_boolean() -> None:
    found = [
        f"{name_of(file)}: {ast.unparse(node).splitlines()[0]}"
        for file in files()
        for node in ast.walk(parsed(file))
        if hides_condition(node)
    ]
    assert found == []


def assigns_several_values(node: ast.AST) -> bool:
    match node:
        case ast.Assign(targets=[ast.Tuple(elts=targets)], value=ast.Tuple(elts=values)):
            is_unpacking = any(isinstance(part, ast.Starred) for part in (*targets, *values))
            is_swap = set(map(ast.unparse, targets)) == set(map(ast.unparse, values))
            return not (is_unpacking or is_swap)
    return False


def test_a_line_assigns_one_value_unless_it_unpacks_or_swaps() -> None:
    found = [
        f"{name_of(file)}: {ast.unparse(node).splitlines()[0]}"
        for file in files()
        for node in ast.walk(parsed(file))
        if assigns_several_values(node)
    ]
    assert found == []
