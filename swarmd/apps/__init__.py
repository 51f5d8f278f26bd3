"""Installs applications from templates in Dokploy's format, by way of `swarmd up`.

    catalogue   finds templates in a folder or a git repository, and caches the latter
    template    parses a template, and lists its parameters
    _toml       reads TOML as leniently as Dokploy does
    values      evaluates its variables and generators
    secrets     the markers that stand for secrets until a node fills them in
    convert     makes a plain Compose project of it
    literals    recognises the passwords that a template has written out
    public_passwords  names those of routed services, and what replaces each
    record      what a stack remembers of its template
    export      writes a converted template into a folder
    losses      finds the data and the users' changes that an upgrade would lose
    install     plans an installation or an upgrade

A template is untrusted.  `convert` is pure, and lets no path of the client through.  The leader
judges the specs as it would for a token of that one stack, and the user must allow what they need
beyond it.  The command line and the console call `catalogue` and `install`, which print nothing.
"""
