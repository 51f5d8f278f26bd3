"""What the command line prints, in the docker CLI's forms.

Scripts parse this output, so a `--format` gives the same values as in the docker CLI. What swarmd
adds to a column of Docker appears only in the default table.

tables                   tables, natural order, ages and sizes
listing rows template    lists, with `--format` and `-q`
cells                    the types of their rows and cells
tasks                    the list that all `ps` commands share
objects                  what all `inspect` commands share
go_types go_values       what their templates see: the API's JSON as Go's types
pretty pretty_templates  `inspect --pretty`
progress                 a service's progress lines and verdict
problems                 an incident of `status`, with its next steps
host_failures            the table of `whatif --any-down`
"""
