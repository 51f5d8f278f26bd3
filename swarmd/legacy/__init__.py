"""Keeps the Python names and signatures of released versions working for other programs.

swarmd's own code uses no old name.  The adapters are loaded when another program needs them.

    hook       serves the old names of the two tables
    moved      the table of modules and names that are elsewhere now
    changed    the tables of changed signatures and of removed members of classes
    calls      tells a call in the form of version 0.2.0 from a current one

The adapters and removed functions, by subject:

    agent      the agent's state and hooks
    api        the HTTP server and its handlers
    cli        helpers of commands
    console    the console's server and tables
    shortages  what waiting tasks lack, as the console once derived it
    daemon     a daemon's ports, and the hooks between its parts
    deploy     the parts of a project's plan, with a client
    iproute2   parsers of the output of `ip`, `bridge` and `ss`
    leader     the leader's passes and explanations
    network    published ports and limits of connections
    parsers    Compose files, imports, templates and the engine's JSON
    paths      the choice and the rewriting of a project's mounts
    sim        the simulator's kernel and ports
    worker_crypto/  a part of the Crypto port without `cryptography`
"""
