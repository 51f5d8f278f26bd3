"""The command line: `swarmd` speaks Docker's HTTP API and prints what the docker CLI prints.

    main          the table of commands, imported lazily, and the one place for failures
    command       click with pflag's rules: flags with values, exit codes 125 and 1
    suggestions   what a mistyped word may mean
    completer     what may follow on an unfinished line
    client        HTTP/1.1 over a unix or TCP socket; plain JSON in and out
    files         the bytes of files that a user names
    registry      digests and credentials
    payload_refs  finds the secrets and configs that services name
    wait          waits until a service runs
    remove        what all `rm` commands have in common

    commands/  a module or folder for each command
    flags/     parses the values of flags
    format/    tables, templates and progress
    plan/      dry runs

This package handles the API's JSON as plain dicts.  It never imports asyncio, aiohttp, msgspec or
the docker SDK in a client command, to keep start-up fast.
"""
