"""Run scheduled probes in each cluster, store the results and serve them over HTTP.

    prober (child)   only the engine: no threads, no rendering, no disk access
       | samples, through a socket that never blocks it
    agent_daemon     windows, metrics, target status, storage, HTTP

``agent_commands`` has ``serve`` (the daemon), ``run`` (one request on stdin) and ``job`` (for a CronJob).
"""
