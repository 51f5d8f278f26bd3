"""What `--help` prints.  A command imports this package only to show its help.

Help only arranges what the commands declare.  A command or flag that no heading names is still
listed, under "Other".

page      arranges a command's flags, subcommands and examples
headings  the headings of the long lists
examples  the examples of each command
overlaps  the commands whose purposes overlap, and when to use which
"""
