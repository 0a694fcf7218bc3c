"""The fast way to choose a node: translate a Pod into compiled filter and score steps, and run them over all nodes.

If only the two resource scores differ between nodes, the nodes that cannot win are skipped: for a recurring request by the cached best
score of each block of 64 nodes, and for a new one, on about 500 nodes or more, by a cheap upper bound of each score.
"""
