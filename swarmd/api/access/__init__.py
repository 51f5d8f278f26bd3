"""Decides who may do what through the API, and what each caller sees.

A limited caller is a token or user with a restricted role, or with access to some stacks only.  A
grant, such as `port=443`, permits such a caller one thing that reaches beyond those stacks.

A limited caller can neither see nor change the objects of other stacks, unless a grant allows it.
Each request passes several checks that keep this invariant: `gate` identifies the caller, `roles`
checks the route, `ownership` hides the objects of other stacks, and `writes` checks the changes
themselves before they are committed.  `redaction` and `known_fields` are allowlists, so a new field
is closed until somebody lists it.

gate credentials   authenticate the caller of a request
listener_settings  where the remote API listens
roles              which routes a role may use
ownership          which stacks' objects a caller sees
slots              hides the slots and volumes of other stacks
redaction          the fields that the roles `discover` and `read` see
writes             checks the changes of a write
_routine           recognizes the updates that only scale or restart
admission          lists the grants that a spec needs
stack_needs        lists the grants that a planned deployment would newly need
images             which images a caller may pull with the swarm's logins
known_fields       the fields of specs that `admission` knows how to check
placement          keeps the tasks of limited callers off the managers
grants             parses grants, and decides whether they cover a need
containers         confines a caller's calls of the engine to the containers of tasks

Tasks with `--api discover` get a read-only socket:

task_socket  serves that socket
discovery    answers the requests on it; on a worker, by asking a manager
pacing       slows down a client that asks too much
"""
