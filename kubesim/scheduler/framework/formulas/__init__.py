"""Record a user's score or rank, so that its arithmetic can run without calling it.

A copy of the function is called with *symbols* in place of its floats and arrays. The result is a *formula*: a graph of *terms*, each one
operation on float64. For ``pod.request("cpu") - nodes.free("cpu")`` it is a subtraction of a request and a *field* of the node.

- terms.py has the graph.
- recording.py has what one call has shown: whether it compares nodes, which Pods it holds for, or why it gives no formula.
- symbols.py follows Python's and numpy's protocols, and operations.py turns each elementwise operation into terms.
- rewrites.py expresses functions such as ``np.interp`` by such operations, and comparisons.py notices those that compare nodes.
- arguments.py has the function's arguments, and isolation.py the copy, which gets stand_ins.py in place of ``len`` and the like.
- recorder.py calls that copy. If it is refused, a score with the mark ``per_node`` is called itself, which also checks that mark.
- node_paths.py has the copy and the symbols for a ``ScalarPlugin``, whose methods see one node at a time.
- upper_bounds.py derives a second formula, for the highest score in a group of nodes.

kubesim/_core/formula runs the formulas. An array with the suffix ``_K`` has an item for each node of the call, and ``_G`` for each GPU.
"""
