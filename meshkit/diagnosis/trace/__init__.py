"""Find the first broken hop of a path, and its cause.

The tracers ``mesh``, ``exposed`` and ``plain`` have the same parts: ``collect`` reads ``evidence`` from the clusters,
``causes`` detects problems in it, ``findings`` completes their fixes, and ``diagnosis`` chooses one cause.
"""
