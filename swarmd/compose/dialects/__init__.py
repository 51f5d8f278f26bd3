"""Translates the keys that Compose honours and `docker stack deploy` ignores.

A file that Docker deploys must remain deployable.  So in a stack, a value that cannot be translated
is usually left out with a note, while in Compose's dialect it is an error.  `Translation.leniently`
makes that choice.

translation  holds one service while its keys are translated
relations    translates `depends_on`, and the keys that share volumes or namespaces
host_access  translates `privileged`, `devices` and `gpus`
legacy       translates the keys of version 2 files
single_host  translates the keys that only Compose's dialect honours
differences  adds a note where a file means different things in the two dialects
"""
