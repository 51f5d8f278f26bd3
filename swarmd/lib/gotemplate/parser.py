"""Tokens → tree.  One token is looked at ahead; blanks count only where Go's grammar says so."""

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
    """Parses one source; `templates` are those that it defines, the main one by the name given."""

    def __init__(
        self,
        name: str,
        source: str,
        functions: Collection[str],
        budget: Budget | int = 0,
        *,
        max_tokens: int = 0,
    ) -> None:
        """A number of tokens stands for a budget of its own."""
        if isinstance(budget, int):
            budget = Budget(Limits(steps=budget or max_tokens))
        self.templates: dict[str, tree.Body] = {}
        self._name = name
        self._source = source
        self._functions = functions
        self._tokens = tokens(source)
        self._budget = budget
        self._ahead: Token | None = None
        self._variables = ["$"]
        self._opened = Token("open", "{{", 0)
        self._depth = 0
        self._ranges = 0

    def parse(self) -> None:
        """Fills `templates`.  Raises TemplateError."""
        body: list[tree.Node] = []
        while self._peek().kind != "end":
            if self._peek().kind == "text":
                body.append(self._next().text)
                continue
            self._open()
            if self._takes_keyword("define"):
                self._definition()
                continue
            end = self._action(body)
            if end is not None:
                raise self._error(f"unexpected {{{{{end.text}}}}}", end)
        self._add(self._name, tuple(body))

    # ---- tokens

    def _peek(self) -> Token:
        if self._ahead is None:
            try:
                self._budget.step()
            except CallError:
                raise TemplateError(self._name, "it has too many parts: make it shorter") from None
            self._ahead = next(self._tokens)
        return self._ahead

    def _next(self) -> Token:
        token = self._peek()
        if token.kind == "error":
            raise self._error(token.text + self._where_opened(token), token)
        self._ahead = None
        return token

    def _where_opened(self, token: Token) -> str:
        """An action over several lines is found by its first one."""
        line = self._line(self._opened)
        if line == self._line(token):
            return ""
        in_action = "" if token.text.endswith(" action") else " in action"
        return f"{in_action} started at {self._name}:{line}"

    def _open(self) -> None:
        self._opened = self._expect("open", "input")

    def _expect(self, kind: str, context: str) -> Token:
        token = self._next()
        if token.kind != kind:
            raise self._unexpected(token, context)
        return token

    def _takes_keyword(self, *keywords: str) -> bool:
        token = self._peek()
        if token.kind != "keyword" or token.text not in keywords:
            return False
        self._next()
        return True

    def _takes(self, kind: str) -> bool:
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
    def _deeper(self) -> Iterator[None]:
        """One level of nesting; variables declared in it end with it."""
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise self._error(f"nested more than {MAX_DEPTH} levels deep", self._peek())
        known = len(self._variables)
        yield
        del self._variables[known:]
        self._depth -= 1

    # ---- bodies and what ends them

    def _body(self) -> tuple[tree.Body, Token]:
        """Up to `else` or `end`, which is given back."""
        body: list[tree.Node] = []
        while True:
            token = self._next()
            if token.kind == "end":
                raise self._error("unexpected EOF", token)
            if token.kind == "text":
                body.append(token.text)
                continue
            self._opened = token
            end = self._action(body)
            if end is not None:
                return tuple(body), end

    def _closed_body(self, context: str) -> tree.Body:
        """Of a template of its own: no variables of the one around it, and no `else`."""
        variables = self._variables
        ranges = self._ranges
        self._variables = ["$"]
        self._ranges = 0
        with self._deeper():
            body, end = self._body()
        if end.text != "end":
            raise self._error(f"unexpected {{{{{end.text}}}}} in {context}", end)
        self._variables = variables
        self._ranges = ranges
        return body

    def _definition(self) -> None:
        name = self._template_name("define clause")
        self._expect("close", "define clause")
        self._add(name, self._closed_body("define clause"))

    def _add(self, name: str, body: tree.Body) -> None:
        """An empty template never takes the place of another."""
        is_empty = all(isinstance(node, str) and not node.strip() for node in body)
        known = self.templates.get(name, ())
        if is_empty and name in self.templates:
            return
        if any(not isinstance(node, str) or node.strip() for node in known):
            problem = f"template: multiple definition of template {quoted(name)}"
            raise self._error(problem, self._peek())
        self.templates[name] = body

    def _template_name(self, context: str) -> str:
        token = self._next()
        if token.kind not in ("string", "raw"):
            raise self._unexpected(token, context)
        return self._unquoted(token)

    # ---- actions

    def _action(self, body: list[tree.Node]) -> Token | None:
        """Adds what follows the braces to `body`; an `else` or `end` is given back."""
        token = self._peek()
        if token.kind != "keyword":
            body.append(tree.Action(self._pipeline("command")))
            self._expect("close", "command")
            return None
        self._next()
        match token.text:
            case "end" | "else":
                if token.text == "end" or self._peek().kind != "keyword":
                    self._expect("close", token.text)
                return token
            case "if" | "with":
                body.append(self._branches(token.text))
            case "range":
                body.append(self._range())
            case "break" | "continue":
                self._expect("close", f"{{{{{token.text}}}}}")
                if not self._ranges:
                    raise self._error(f"{{{{{token.text}}}}} outside {{{{range}}}}", token)
                body.append(tree.Leave(token.text))
            case "template" | "block":
                body.append(self._include(token))
            case _:
                raise self._unexpected(token, "command")
        return None

    def _branches(self, keyword: str) -> tree.Branches:
        arms: list[tuple[tree.Pipeline, tree.Body]] = []
        otherwise: tree.Body = ()
        with self._deeper():
            while True:
                pipeline = self._controlling(keyword)
                body, end = self._body()
                arms.append((pipeline, body))
                if end.text == "else" and self._peek().kind == "keyword":
                    if not self._takes_keyword(keyword):
                        raise self._unexpected(self._next(), "input")
                    continue
                if end.text == "else":
                    otherwise = self._last_body()
                return tree.Branches(keyword == "with", tuple(arms), otherwise)

    def _range(self) -> tree.Range:
        with self._deeper():
            pipeline = self._controlling("range")
            self._ranges += 1
            body, end = self._body()
            self._ranges -= 1
            otherwise: tree.Body = ()
            if end.text == "else":
                if self._peek().kind == "keyword":
                    raise self._unexpected(self._next(), "input")
                otherwise = self._last_body()
        return tree.Range(pipeline, body, otherwise)

    def _last_body(self) -> tree.Body:
        body, end = self._body()
        if end.text != "end":
            raise self._error(f"expected end; found {{{{{end.text}}}}}", end)
        return body

    def _controlling(self, keyword: str) -> tree.Pipeline:
        pipeline = self._pipeline(keyword)
        self._expect("close", keyword)
        return pipeline

    def _include(self, keyword: Token) -> tree.Include:
        context = f"{keyword.text} clause"
        at = self._peek().at
        name = self._template_name(context)
        pipeline = None
        if keyword.text == "block" or self._peek().kind != "close":
            pipeline = self._pipeline(context)
        self._expect("close", context)
        if keyword.text == "block":
            self._add(name, self._closed_body(context))
        return tree.Include(at, name, pipeline)

    # ---- pipelines

    def _pipeline(self, context: str) -> tree.Pipeline:
        """Up to the closing braces or parenthesis, which stay."""
        at = self._peek().at
        variables: tuple[str, ...] = ()
        declares = True
        first = None
        if self._peek().kind == "variable":
            variables, declares, first = self._variables_given(context)
        commands = [self._command(context, first)]
        while self._takes("|") and self._peek().kind not in ("close", ")"):
            commands.append(self._command(context, None))
            if isinstance(commands[-1].operands[0], tree.Dot | tree.Nil | tree.Literal):
                stage = len(commands)
                raise self._error(f"non executable command in pipeline stage {stage}", self._peek())
        self._variables += variables if declares else ()
        return tree.Pipeline(at, tuple(commands), variables, declares)

    def _variables_given(self, context: str) -> tuple[tuple[str, ...], bool, Token | None]:
        """`$x :=`, `$x =`, `$i, $x :=`; or a variable that begins the first command."""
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

    def _command(self, context: str, first: Token | None) -> tree.Command:
        at = first.at if first else self._peek().at
        operands = [self._operand(first)] if first else []
        while self._peek().kind in _OPERANDS:
            if operands and not self._peek().is_apart:
                raise self._unexpected(self._next(), "operand")
            operands.append(self._operand(self._next()))
        token = self._peek()
        if operands and token.kind not in ("|", ")", "close"):
            raise self._unexpected(self._next(), "operand")
        if not operands:
            if token.kind in ("close", ")"):
                raise self._error(f"missing value for {context}", token)
            raise self._unexpected(self._next(), context)
        return tree.Command(at, tuple(operands))

    def _operand(self, token: Token) -> tree.Operand:
        """A term with the fields behind it: complaints point at the first of those."""
        term = self._term(token)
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

    def _term(self, token: Token) -> tree.Operand:
        match token.kind:
            case "dot":
                return tree.Dot(token.at)
            case "field":
                return tree.Fields(token.at, None, (token.text[1:],))
            case "variable":
                self._check_variable(token.text, token)
                return tree.Fields(token.at, token.text, ())
            case "(":
                with self._deeper():
                    pipeline = self._pipeline("parenthesized pipeline")
                self._expect(")", "parenthesized pipeline")
                return pipeline
            case "word":
                return self._word(token)
            case _:
                return tree.Literal(token.at, token.text, self._value(token))

    def _word(self, token: Token) -> tree.Operand:
        if token.text == "nil":
            return tree.Nil(token.at)
        if token.text in ("true", "false"):
            return tree.Literal(token.at, token.text, token.text == "true")
        if token.text not in self._functions:
            raise self._error(f"function {quoted(token.text)} not defined", token)
        return tree.Name(token.at, token.text)

    def _value(self, token: Token) -> str | int | float:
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
