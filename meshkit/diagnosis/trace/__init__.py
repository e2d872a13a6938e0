"""Find the first broken hop of a path, and its cause.

``engine`` selects the cause for all kinds of paths, and ``common`` has the hops that they share. The tracers ``mesh``,
``exposed`` and ``plain`` have the same parts: ``collect`` reads ``evidence`` from the clusters, ``causes`` detects
problems in it, ``findings`` defines the kind of path for the engine, and ``diagnosis`` describes the result.
"""
