"""Who may do what through the API, and what they see.

roles      which routes a role may use
redaction  the fields that the roles `discover` and `read` see

The socket for tasks:

task_socket  serves it
discovery    answers its questions, on a worker through a manager
pacing       slows down a client that asks too much
"""
