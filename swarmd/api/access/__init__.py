"""Who may do what through the API, and what they see.

roles      which routes a role may use
redaction  the fields that the roles `discover` and `read` see
"""
