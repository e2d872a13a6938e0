"""Find the first broken hop of a path, and its cause.

``engine`` selects the cause for all kinds of paths, and ``common`` has the evidence and the causes that they share.
The tracers ``mesh``, ``exposed`` and ``plain`` have the same parts: ``collect`` reads the evidence from the clusters,
``causes`` detects problems in it, and the diagnosis describes the result. ``follow_ups`` then makes a fix more exact.
"""
