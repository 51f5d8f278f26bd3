"""The Proxy port of production: the distribution's HAProxy, 2.4 or later.

HAProxy calls each address of a backend a server.  Here a backend has spare servers, called *slots*,
so that a command can point a slot to a new task without a reload.

The configuration.  These modules do no I/O:

    build         finds out from `haproxy -vv` what the installed program can do
    config        generates the configuration files, with the rules of the modules below
    clients       finds a request's client address behind other proxies
    limits        limits a client's request rate, body size and idle time
    forward_auth  asks an auth service whether a request may pass
    shares        splits a backend's requests between old tasks and canaries
    passwords     checks passwords without holding up other routes
    unanswered    answers 502 if a task drops a request, so that the client does not repeat it
    health        the health path for load balancers
    request_log   logs failed requests and a sample of the others, and parses that log

The running processes:

    program      finds the executable, and parses its errors
    process      starts HAProxy, and replaces it when the table changes
    _generation  sends commands to one master process and its worker
    slots        tracks which slot leads to which task, and builds the commands that change that
    traffic      reads the request log and the counters
    rates        copies the state of the rate limits to a new process
    streams      finds the tasks that have open requests
    watchdog     tells a hung process from a busy one
"""
