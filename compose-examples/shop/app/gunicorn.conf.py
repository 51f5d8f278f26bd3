"""Settings of gunicorn.  At SIGTERM it finishes the requests that it has accepted."""

bind = "0.0.0.0:8000"
workers = 2
# An app that cannot be imported ends the container at once, with its traceback as the last lines.
preload_app = True
# Less than the ten seconds after which the task is killed.
graceful_timeout = 8
