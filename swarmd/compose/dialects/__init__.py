"""The keys that Compose honours and `docker stack deploy` ignores.

translation  one service, while such keys are translated
relations    depends_on, and what services share
host_access  privileged, devices, gpus
legacy       keys of version 2
single_host  keys that only Compose's dialect honours
differences  of the two dialects, for a file
"""
