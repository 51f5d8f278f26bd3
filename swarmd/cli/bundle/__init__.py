"""`swarmd doctor --bundle`: an archive for a bug report, without secrets.

gather   asks the daemon for each part, and notes what is missing
allowed  lists the fields that may go into it
gist     keeps of a free text only known phrases and names
archive  writes the file, whole or not at all
"""
