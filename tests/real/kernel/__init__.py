"""Rules and netlink in a real kernel, without an engine."""
