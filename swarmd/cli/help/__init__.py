"""What `--help` prints.  A command imports this package only to show its help.

page      arranges a command's flags, subcommands and examples
headings  the headings of the long lists
examples  the examples of each command
overlaps  the commands whose purposes overlap, and when to use which
"""
