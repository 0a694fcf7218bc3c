"""Run the *formula* of a user's score, its recorded arithmetic, in place of the function.

kubesim/scheduler/framework/formulas records it, and derives a second formula: an upper bound of the scores of all nodes in a bounding box.

- formula_scorer.pyx decides for each Pod whether to record, to use a formula, or to call the function.
- guards.pyx checks that what a formula has read is unchanged, and pacing.pyx says when to record again. Ranks use both too.
- programs.pyx assembles formulas into lists of instructions, and program_loops.h runs those on up to 64 nodes at a time.
- node_formulas.pyx gives the programs the Pod and the nodes.
- path_formulas.pyx does so for the methods of a ``ScalarPlugin``.
- box_tree.pyx keeps the nodes of the array loop in a k-d tree, whose leaves have similar nodes and their bounding box.
- tree_search.pyx and search_loops.h score only the leaves whose upper bound reaches the best score.

For example, best fit on 5,000 nodes computes the upper bounds of about 100 leaves for a Pod, and the scores of two.
tests/property/test_formulas.py compares all of this with plain calls.

A *row* is the index of a node, and a *field* one of its amounts, such as the free cpu. A set of rows has the suffix ``_B``, and a word for
each *block* of 64 rows. An array in ``_N`` has an item for each row, in ``_C`` for each column of the array loop, and in ``_F`` for each
field.
"""
