"""Who may do what through the API, and what they see.

A limited caller can neither see nor change the objects of other stacks, unless a grant allows it.
Each request passes several checks that keep this invariant: `gate` identifies the caller, `roles`
checks the route, `ownership` hides the objects of other stacks, and `writes` checks the changes
themselves before they are committed.  `redaction` and `known_fields` are allowlists, so a new field
is closed until somebody lists it.

gate credentials   who makes a request
listener_settings  where the remote API listens
roles              which routes a role may use
ownership          which stacks' objects a caller sees
slots              the same for a reference to a slot or volume
redaction          the fields that the roles `discover` and `read` see
writes             checks the changes of a write
_routine           tells the updates that only scale or restart
admission          what a spec needs beyond its own stack
stack_needs        the same for all that a plan adds to a stack
images             which images a caller may pull with the swarm's logins
known_fields       the fields that `admission` has judged
placement          keeps tasks off the managers
grants             what a caller was given
containers         calls of the engine, for tasks only

The socket for tasks:

task_socket  serves it
discovery    answers its questions, on a worker through a manager
pacing       slows down a client that asks too much
"""
