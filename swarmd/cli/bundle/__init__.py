"""`swarmd doctor --bundle`: an archive for a bug report, without secrets.

Nothing enters the archive unless it is on an allowlist: `allowed` has one for fields, and `gist`
one for phrases.  A new field or message therefore stays out by default.

gather   asks the daemon for each part, and notes what is missing
allowed  lists the fields that may go into it
gist     reduces free text to known phrases and names
archive  writes the file atomically
"""
