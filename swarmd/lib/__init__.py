"""Small helpers that know nothing of swarms.

Any package may use them, because they depend on neither the model nor the ports.

tasks        supervision: the one place that restarts a failed loop
backoff      exponential back-off
bell         wakes one waiting loop, or all waiting tasks
timeouts     timeouts of equal length that share one timer
turns        spreads work over turns of the event loop
settled      lets callers wait until a loop has applied their change
decoding     the exceptions that malformed input raises
reading      reads a body that arrives in chunks
large_files  chooses a directory on disk for large temporary files, and replaces a file whole
caches       the user's folder for caches
redact       hides secret fields in a record's repr
advice       the advice that follows an error or a warning
printable    makes untrusted text safe to print
clients      decides which addresses count as one client for rate limits
attempts     limits the failed logins of a client
api_tokens   the text of a token of the remote API
http_log     keeps malformed requests out of the log
repairs      records a node's recent repairs and unrepaired faults
sites        validates and matches the hosts and paths of routes
password_cost  estimates the CPU time of a password's hash
memo         caches results computed from immutable objects
layered      cheap copies of large dicts and sets, and their differences
connected    the connected sets in a graph of names
env_comments  strips comments from the values in an env file
trust        which certificates TLS clients accept
releases     compares the versions of engines
golang       parses durations, sizes, CPUs and command lines as Docker does
gotemplate/  Go's text/template
"""
