"""Trace a path. Start reading at ``tracers``.

``diagnosis.trace.arguments`` parses the arguments, ``resolution`` turns them into one of the ``paths``, and ``tracers``
runs that path's tracer. Only paths through a federation load ``federated`` and ``continuation``.
"""
