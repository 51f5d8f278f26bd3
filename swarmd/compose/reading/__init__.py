"""Turns the text of Compose files into their merged values.

Two rules hold throughout.  Every value is read together with its `Place`, so that an error can name
the file and the line.  And whatever multiplies a file's content is charged to one `Budget`, so that
a small file cannot cause unbounded work.

pasted       repairs the tabs and odd spaces of pasted YAML
syntax       explains YAML errors
document     parses YAML as Compose does, and keeps the line numbers
interpolate  substitutes $VARIABLES
envfile      parses .env and env_file
variables    combines the client's variables with those of a .env
folder       reads the other files that a file names
paths        resolves relative paths and `~`
budget       limits the work of a whole load
reader       normalises one file, with the modules above
include      merges the files that `include` names
merge        merges override files
profiles     leaves out the services of inactive profiles
"""
