"""HTTP routes: their labels, options, guards and certificates.

routes          HTTP routes and their options, stored in labels
route_options   parses their headers, rate limits and forward auth
auth_callbacks  the paths that an auth service may have on the hosts of other stacks
route_guards    the labels that guard routes, and how one gets lost
certificate     certificates from an ACME directory
"""
