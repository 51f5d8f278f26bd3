"""Installs applications from templates in Dokploy's format, by way of `swarmd up`.

    catalogue         finds templates in a folder or a git repository, and caches a repository
    template          parses a template, and lists its parameters
    _toml             reads TOML as leniently as Dokploy does
    values            evaluates a template's variables and generators
    secrets           defines the markers that stand for secrets until a node fills them in
    convert           converts a template to a plain Compose project
    literals          recognises the passwords that a template contains as plain text
    public_passwords  warns of such passwords in services with a route, and says how to replace them
    record            stores the template and the user's choices in a config of the stack
    export            writes a converted template into a folder
    losses            finds the data and the users' changes that an upgrade would lose
    install           plans an installation or an upgrade

A template is untrusted.  `convert` is pure, and refuses any path that would read a file of the
client's machine.  The leader checks the resulting specs as if they came from a token that is
limited to this one stack.  The user must explicitly allow anything that such a token could not do.

The command line and the console call `catalogue` and `install`, which print nothing.
"""
