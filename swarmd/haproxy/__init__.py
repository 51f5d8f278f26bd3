"""The Proxy port of production: the distribution's HAProxy, 2.4 or later.

config   its configuration files (pure)
shares   how a backend shares its requests among old tasks and canaries (pure)
slots    which of its server slots leads to which task (pure)
process  starts it, and talks to it
"""
