"""The Proxy port of production: the distribution's HAProxy, 2.4 or later.

build    what the installed program can do (pure)
config   its configuration files (pure)
clients  how it finds a request's client behind other proxies (pure)
limits   how it limits a client's rate, body and silence (pure)
forward_auth  how it asks an auth service (pure)
shares   how a backend shares its requests among old tasks and canaries (pure)
passwords   how it checks passwords without holding up other routes (pure)
unanswered  how it keeps clients from repeating a request that a task has dropped (pure)
health   the health path for load balancers (pure)
slots    which of its server slots leads to which task (pure)
request_log  its log of failed requests and of a sample of the others (pure)
traffic  reads that log and its counters
rates    hands the clients' rates to a new process
streams  which tasks have open requests
program  finds it, and reads its errors
process  starts it, and replaces it
_generation  talks to one master and its worker
watchdog tells a hung process from a busy one
"""
