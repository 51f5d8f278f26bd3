"""Translates the keys that Compose honours and `docker stack deploy` ignores.

A file that Docker deploys must remain deployable.  So in a stack, a value that cannot be translated
is usually left out with a note, while in Compose's dialect it is an error.  `Translation.leniently`
makes that choice.

translation  one service, while such keys are translated
relations    depends_on, and what services share
host_access  privileged, devices, gpus
legacy       keys of version 2
single_host  keys that only Compose's dialect honours
differences  notes where a file means different things in the two dialects
"""
