"""From the text of files to their merged values.

pasted       tabs and odd spaces, made YAML again
syntax       explains YAML errors
document     YAML as Compose reads it, with lines
interpolate  $VARIABLES
envfile      .env and env_file
variables    the client's, and those of a .env
folder       other files, by their paths
paths        from `~`, or from a folder
budget       limits a whole load
reader       all of that, for one file
include      what files include
merge        file over file
profiles     services on request
"""
