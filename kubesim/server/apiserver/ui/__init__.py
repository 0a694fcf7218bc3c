"""The live page of ``kubesim serve --ui``.

The page has its own listener, with plain HTTP on loopback, because no browser trusts the cluster's CA. That listener serves three static
files and passes the page's requests to the API server, which authenticates and authorizes them like any others. The page polls, so it
needs no state on the server. Its reads go to the store and the scheduler directly, since a request could move the clock or meet a fault.
"""
