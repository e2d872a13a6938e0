"""Trace a path. Start reading at ``tracers``.

``trace_arguments`` parses the arguments, ``path_resolution`` turns them into one of the ``trace_paths``, and
``tracers`` runs that path's tracer. Only paths through a federation load ``federated_traces``.
"""
