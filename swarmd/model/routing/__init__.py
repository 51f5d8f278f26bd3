"""HTTP routes: their labels, options, guards and certificates.

A *guard* restricts the access to a route: an allow-list, a password or forward auth.  A guarded
route must not become public by mistake.  So an invalid option raises an error instead of counting
as absent (`routes.option`), and `route_guards` reports guards that are misspelt, bypassed or lost
in an update.

routes          HTTP routes and their options, stored in labels
route_options   parses their headers, rate limits and forward auth
auth_callbacks  the paths that an auth service may have on the hosts of other stacks
route_guards    the labels that guard routes, and the mistakes that lose a guard
kept_access     puts guards and the addresses of ports back into a spec that omits them
certificate     certificates from an ACME directory
"""
