"""Calls in the forms of version 0.2.0."""
