"""The web console, in front of the real handlers of the API."""
