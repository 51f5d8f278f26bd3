"""Builds a syntax tree from tokens, with one token of lookahead.

White space matters only where Go's grammar says so.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager

from swarmd.lib.gotemplate import tree
from swarmd.lib.gotemplate.errors import CallError, TemplateError
from swarmd.lib.gotemplate.lexer import Token, tokens
from swarmd.lib.gotemplate.limits import MAX_DEPTH, Budget, Limits
from swarmd.lib.gotemplate.literals import number, quoted, unquoted

_OPERANDS = ("string", "raw", "char", "number", "field", "dot", "variable", "word", "(")
_INT64 = range(-(2**63), 2**63)


class Parser:
    """Parses one source into `templates`, where the main template has the given name."""

    def __init__(
        self,
        name: str,
        source: str,
        functions: Collection[str],
        budget: Budget | int = 0,
        *,
        max_tokens: int = 0,
    ) -> None:
        """`budget` may also be a number of tokens, which gives the parser a budget of its own."""
        if isinstance(budget, int):
            budget = Budget(Limits(steps=budget or max_tokens))
        self.templates: dict[str, tree.Body] = {}
        self._name = name
        self._source = source
        self._functions = functions
        self._tokens = tokens(source)
        self._budget = budget
        self._lookahead: Token | None = None
        self._variables = ["$"]
        self._action_start = Token("open", "{{", 0)
        self._depth = 0
        self._range_depth = 0

    def parse(self) -> None:
        """Fill `templates`.  Raises TemplateError."""
        body: list[tree.Node] = []
        while self._peek().kind != "end":
            if self._peek().kind == "text":
                body.append(self._next().text)
                continue
            self._open()
            if self._accept_keyword("define"):
                self._parse_definition()
                continue
            end = self._parse_action(body)
            if end is not None:
                raise self._error(f"unexpected {{{{{end.text}}}}}", end)
        self._add_template(self._name, tuple(body))

    # ---- tokens

    def _peek(self) -> Token:
        if self._lookahead is None:
            try:
                self._budget.step()
            except CallError:
                raise TemplateError(self._name, "it has too many parts: make it shorter") from None
            self._lookahead = next(self._tokens)
        return self._lookahead

    def _next(self) -> Token:
        token = self._peek()
        if token.kind == "error":
            raise self._error(token.text + self._where_opened(token), token)
        self._lookahead = None
        return token

    def _where_opened(self, token: Token) -> str:
        """Return the text that names the first line of an action, if the token is on a later one."""
        line = self._line(self._action_start)
        if line == self._line(token):
            return ""
        in_action = "" if token.text.endswith(" action") else " in action"
        return f"{in_action} started at {self._name}:{line}"

    def _open(self) -> None:
        self._action_start = self._expect("open", "input")

    def _expect(self, kind: str, context: str) -> Token:
        token = self._next()
        if token.kind != kind:
            raise self._unexpected(token, context)
        return token

    def _accept_keyword(self, *keywords: str) -> bool:
        token = self._peek()
        if token.kind != "keyword" or token.text not in keywords:
            return False
        self._next()
        return True

    def _accept(self, kind: str) -> bool:
        if self._peek().kind != kind:
            return False
        self._next()
        return True

    def _line(self, token: Token) -> int:
        return self._source.count("\n", 0, token.at) + 1

    def _error(self, problem: str, token: Token) -> TemplateError:
        return TemplateError(f"{self._name}:{self._line(token)}", problem)

    def _unexpected(self, token: Token, context: str) -> TemplateError:
        return self._error(f"unexpected {token} in {context}", token)

    @contextmanager
    def _nested(self) -> Iterator[None]:
        """Enter one level of nesting.  The variables that are declared in it end with it."""
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise self._error(f"nested more than {MAX_DEPTH} levels deep", self._peek())
        outer_variable_count = len(self._variables)
        yield
        del self._variables[outer_variable_count:]
        self._depth -= 1

    # ---- bodies and what ends them

    def _parse_body(self) -> tuple[tree.Body, Token]:
        """Parse a body up to `else` or `end`, and return it with that token."""
        body: list[tree.Node] = []
        while True:
            token = self._next()
            if token.kind == "end":
                raise self._error("unexpected EOF", token)
            if token.kind == "text":
                body.append(token.text)
                continue
            self._action_start = token
            end = self._parse_action(body)
            if end is not None:
                return tuple(body), end

    def _parse_template_body(self, context: str) -> tree.Body:
        """Parse the body of a separate template, which sees no outer variables and has no `else`."""
        outer_variables = self._variables
        outer_range_depth = self._range_depth
        self._variables = ["$"]
        self._range_depth = 0
        with self._nested():
            body, end = self._parse_body()
        if end.text != "end":
            raise self._error(f"unexpected {{{{{end.text}}}}} in {context}", end)
        self._variables = outer_variables
        self._range_depth = outer_range_depth
        return body

    def _parse_definition(self) -> None:
        name = self._template_name("define clause")
        self._expect("close", "define clause")
        self._add_template(name, self._parse_template_body("define clause"))

    def _add_template(self, name: str, body: tree.Body) -> None:
        """Store a template.  An empty one never replaces another."""
        is_empty = all(isinstance(node, str) and not node.strip() for node in body)
        existing = self.templates.get(name, ())
        if is_empty and name in self.templates:
            return
        if any(not isinstance(node, str) or node.strip() for node in existing):
            problem = f"template: multiple definition of template {quoted(name)}"
            raise self._error(problem, self._peek())
        self.templates[name] = body

    def _template_name(self, context: str) -> str:
        token = self._next()
        if token.kind not in ("string", "raw"):
            raise self._unexpected(token, context)
        return self._unquoted(token)

    # ---- actions

    def _parse_action(self, body: list[tree.Node]) -> Token | None:
        """Parse what follows the braces into `body`.

        If it is `else` or `end`, return that token.
        """
        token = self._peek()
        if token.kind != "keyword":
            body.append(tree.Action(self._parse_pipeline("command")))
            self._expect("close", "command")
            return None
        self._next()
        match token.text:
            case "end" | "else":
                if token.text == "end" or self._peek().kind != "keyword":
                    self._expect("close", token.text)
                return token
            case "if" | "with":
                body.append(self._parse_branches(token.text))
            case "range":
                body.append(self._parse_range())
            case "break" | "continue":
                self._expect("close", f"{{{{{token.text}}}}}")
                if not self._range_depth:
                    raise self._error(f"{{{{{token.text}}}}} outside {{{{range}}}}", token)
                body.append(tree.Leave(token.text))
            case "template" | "block":
                body.append(self._parse_include(token))
            case _:
                raise self._unexpected(token, "command")
        return None

    def _parse_branches(self, keyword: str) -> tree.Branches:
        arms: list[tuple[tree.Pipeline, tree.Body]] = []
        otherwise: tree.Body = ()
        with self._nested():
            while True:
                pipeline = self._parse_control_pipeline(keyword)
                body, end = self._parse_body()
                arms.append((pipeline, body))
                if end.text == "else" and self._peek().kind == "keyword":
                    if not self._accept_keyword(keyword):
                        raise self._unexpected(self._next(), "input")
                    continue
                if end.text == "else":
                    otherwise = self._parse_else_body()
                return tree.Branches(keyword == "with", tuple(arms), otherwise)

    def _parse_range(self) -> tree.Range:
        with self._nested():
            pipeline = self._parse_control_pipeline("range")
            self._range_depth += 1
            body, end = self._parse_body()
            self._range_depth -= 1
            otherwise: tree.Body = ()
            if end.text == "else":
                if self._peek().kind == "keyword":
                    raise self._unexpected(self._next(), "input")
                otherwise = self._parse_else_body()
        return tree.Range(pipeline, body, otherwise)

    def _parse_else_body(self) -> tree.Body:
        body, end = self._parse_body()
        if end.text != "end":
            raise self._error(f"expected end; found {{{{{end.text}}}}}", end)
        return body

    def _parse_control_pipeline(self, keyword: str) -> tree.Pipeline:
        pipeline = self._parse_pipeline(keyword)
        self._expect("close", keyword)
        return pipeline

    def _parse_include(self, keyword: Token) -> tree.Include:
        context = f"{keyword.text} clause"
        at = self._peek().at
        name = self._template_name(context)
        pipeline = None
        if keyword.text == "block" or self._peek().kind != "close":
            pipeline = self._parse_pipeline(context)
        self._expect("close", context)
        if keyword.text == "block":
            self._add_template(name, self._parse_template_body(context))
        return tree.Include(at, name, pipeline)

    # ---- pipelines

    def _parse_pipeline(self, context: str) -> tree.Pipeline:
        """Parse a pipeline up to the closing braces or parenthesis, without consuming them."""
        at = self._peek().at
        variables: tuple[str, ...] = ()
        declares = True
        first = None
        if self._peek().kind == "variable":
            variables, declares, first = self._parse_variables(context)
        commands = [self._parse_command(context, first)]
        while self._accept("|") and self._peek().kind not in ("close", ")"):
            commands.append(self._parse_command(context, None))
            if isinstance(commands[-1].operands[0], tree.Dot | tree.Nil | tree.Literal):
                stage = len(commands)
                raise self._error(f"non executable command in pipeline stage {stage}", self._peek())
        self._variables += variables if declares else ()
        return tree.Pipeline(at, tuple(commands), variables, declares)

    def _parse_variables(self, context: str) -> tuple[tuple[str, ...], bool, Token | None]:
        """Parse `$x :=`, `$x =` or `$i, $x :=`, or else a variable that begins the first command.

        Returns the names, whether they are declared, and the token that begins the command.
        """
        first = self._next()
        names = [first.text]
        if self._peek().kind == ",":
            comma = self._next()
            if context != "range":
                raise self._error(f"too many declarations in {context}", comma)
            names.append(self._expect("variable", "range").text)
            if self._peek().kind not in (":=", "="):
                raise self._unexpected(self._next(), "range")
        if self._peek().kind not in (":=", "="):
            return (), True, first
        declares = self._next().kind == ":="
        if not declares:
            for name in names:
                self._check_variable(name, first)
        return tuple(names), declares, None

    def _check_variable(self, name: str, token: Token) -> None:
        if name not in self._variables:
            raise self._error(f"undefined variable {quoted(name)}", token)

    def _parse_command(self, context: str, first: Token | None) -> tree.Command:
        at = first.at if first else self._peek().at
        operands = [self._parse_operand(first)] if first else []
        while self._peek().kind in _OPERANDS:
            if operands and not self._peek().is_apart:
                raise self._unexpected(self._next(), "operand")
            operands.append(self._parse_operand(self._next()))
        token = self._peek()
        if operands and token.kind not in ("|", ")", "close"):
            raise self._unexpected(self._next(), "operand")
        if not operands:
            if token.kind in ("close", ")"):
                raise self._error(f"missing value for {context}", token)
            raise self._unexpected(self._next(), context)
        return tree.Command(at, tuple(operands))

    def _parse_operand(self, token: Token) -> tree.Operand:
        """Parse a term with the fields that follow it.

        Errors point at the first of those fields.
        """
        term = self._parse_term(token)
        names: list[str] = []
        at = self._peek().at
        while self._peek().kind == "field" and not self._peek().is_apart:
            names.append(self._next().text[1:])
        if not names:
            return term
        if isinstance(term, tree.Dot | tree.Nil | tree.Literal):
            raise self._error(f"unexpected . after term {quoted(str(term))}", token)
        if isinstance(term, tree.Fields):
            return tree.Fields(at, term.of, (*term.names, *names))
        return tree.Fields(at, term, tuple(names))

    def _parse_term(self, token: Token) -> tree.Operand:
        match token.kind:
            case "dot":
                return tree.Dot(token.at)
            case "field":
                return tree.Fields(token.at, None, (token.text[1:],))
            case "variable":
                self._check_variable(token.text, token)
                return tree.Fields(token.at, token.text, ())
            case "(":
                with self._nested():
                    pipeline = self._parse_pipeline("parenthesized pipeline")
                self._expect(")", "parenthesized pipeline")
                return pipeline
            case "word":
                return self._parse_word(token)
            case _:
                return tree.Literal(token.at, token.text, self._parse_literal(token))

    def _parse_word(self, token: Token) -> tree.Operand:
        if token.text == "nil":
            return tree.Nil(token.at)
        if token.text in ("true", "false"):
            return tree.Literal(token.at, token.text, token.text == "true")
        if token.text not in self._functions:
            raise self._error(f"function {quoted(token.text)} not defined", token)
        return tree.Name(token.at, token.text)

    def _parse_literal(self, token: Token) -> str | int | float:
        if token.kind in ("string", "raw"):
            return self._unquoted(token)
        if token.kind == "char":
            char = self._unquoted(token)
            if len(char) != 1:
                raise self._error(f"malformed character constant: {token.text}", token)
            return ord(char)
        try:
            value = number(token.text)
        except ValueError:
            problem = f"bad number syntax: {quoted(token.text)}"
            raise self._error(problem, token) from None
        if isinstance(value, int) and value not in _INT64:
            raise self._error(f"integer overflow: {quoted(token.text)}", token)
        return value

    def _unquoted(self, token: Token) -> str:
        try:
            return unquoted(token.text)
        except ValueError as error:
            raise self._error(str(error), token) from None
