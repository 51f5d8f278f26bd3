"""Logs that outlive their task."""
