"""What the scheduler knows: the node table, parsed Pods, the cache, nominations, gangs and other API objects."""
