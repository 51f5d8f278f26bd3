"""Go's text/template: specs, payloads and `--format` are written in it.  Pure.

    parse("{{range .Ports}}{{printf `%05d ` .}}{{end}}").render({"Ports": [80, 443]})

A template gives the same output and the same error messages as in Go.  Its work is limited, so that
no template can block the event loop.

    template    parses and renders a template
    lexer       splits the source into tokens
    parser      builds a tree from the tokens
    tree        the nodes of that tree
    execution   renders a tree with data
    functions   the built-in functions
    compare     eq, lt and the other comparisons
    verbs       printf and print
    literals    parses and quotes strings, characters and numbers
    values      how Go's types are represented
    limits      how much work a template may do
    errors      the errors, in Go's words

The data are Python values.  Mappings stand for Go's maps, sequences for its slices, and `Struct` for
a struct, which refuses names that it does not have.  Text is UTF-8, and invalid bytes are kept as
Python's surrogate escapes.  Complex numbers and `call` are left out, because the data hold no
functions other than the methods of a `Struct`.
"""
