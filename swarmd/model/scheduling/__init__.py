"""Where and when tasks run, and how many.

These modules only parse and evaluate a service's rules.  The dispatcher and the autoscaler act on
them.

constraints   parses placement constraints and preferences
patterns      matches their regular expressions
dependencies  what a service waits for
schedule      cron schedules of jobs
autoscale     the autoscaling policy of a service
"""
