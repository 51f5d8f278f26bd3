"""The folder that `tests/loopback_only.py` puts on the PYTHONPATH of child processes."""
