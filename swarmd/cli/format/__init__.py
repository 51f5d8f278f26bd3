"""What the command line prints, in the docker CLI's forms.

Scripts parse this output, so a `--format` gives the same values as in the docker CLI. What swarmd
adds to a column of Docker appears only in the default table.

tables                   tables, natural order, ages and sizes
listing                  prints a list, with `--format` and `-q`
rows                     renders the rows of a list with a template
cells                    the types of those rows and their cells
template                 Go's templates, with the functions of the docker CLI
tasks                    the list that all `ps` commands share
objects                  what all `inspect` commands share
go_types go_values       the API's JSON as Go's types, for `inspect --format`
pretty pretty_templates  `inspect --pretty`
progress                 a service's progress lines, and whether the wait for it is over
problems                 an incident of `status`, with its next steps
host_failures            the table of `whatif --any-down`
"""
