"""Replay the past of a real cluster: a dump, and the changes that followed it in an audit log or in watch events.

A *recording* is what is read from those files. Its writes are either *causes* or *effects*. An effect is a write that a simulated
component makes by itself, such as the Pods of a Deployment. A cause is any other, such as the creation of that Deployment. A replay repeats
only the causes, and the simulation has to produce the effects.

1. ``log_records`` and ``exports`` find the events in the files, and ``events`` turns them into writes.
2. ``finder`` and ``causes`` pick out the causes, ``changes`` warns of those that cannot be replayed, and ``history`` follows the Pods
   and nodes.
3. ``recorded`` collects all this in a ``Recording``, with the time that each Pod took (``pod_runs``).
4. ``playback`` repeats the causes in a cluster, and follows that cluster with a second history.
5. ``agreement`` compares the measures of the two histories.
"""
