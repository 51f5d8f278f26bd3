"""Stacks and projects: their revisions, sources and safeguards.

stack    revisions of stacks, and saved plans
branch   the git branch that a stack follows
files    the Compose files and inputs that a revision keeps
project  the settings with which tasks behave like containers of Compose
rollout  settings that make deployments safe
"""
